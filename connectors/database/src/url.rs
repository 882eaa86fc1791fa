//! The setting `url` of the sources and sinks.

use millstream_connect::{LocalPath, Tls};

/// The parsed URL of a database. Each database has the syntax of its own clients.
pub trait DatabaseUrl: Sized {
    /// Parses a URL, and adds the setting `tls`.
    ///
    /// # Errors
    /// A text that follows the word "expected". It never quotes the URL.
    fn parse(url: &str, tls: &Tls) -> Result<Self, String>;

    /// Replaces the password, if one is given.
    #[must_use]
    fn with_password(self, password: Option<&str>) -> Self;

    fn tls(&self) -> &Tls;

    /// Returns the files of the setting `tls`, or else those that the URL names.
    fn local_paths(url: &str, tls: &Tls) -> Vec<LocalPath> {
        if tls.is_set() {
            return tls.local_paths();
        }
        let named = Self::parse(url, tls).map(|url| url.tls().local_paths());
        let mut files = named.unwrap_or_default();
        for file in &mut files {
            file.field = "url";
        }
        files
    }
}
