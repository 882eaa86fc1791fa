//! Handshakes with a server in memory, in both versions of TLS.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};
use tempfile::NamedTempFile;

const VERSION_1: &str = include_str!("../testdata/version-1.pem");

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

/// Returns a new authority, and its certificate for `name` with the key.
fn issue(name: &str, last_year: i32) -> (String, String) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    let authority = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    (
        authority,
        params.signed_by(&key, &issuer).unwrap().pem() + &key.serialize_pem(),
    )
}

fn handshake(mut from: Connection, mut to: Connection) -> Result<(), rustls::Error> {
    while from.is_handshaking() || to.is_handshaking() {
        let mut bytes = Vec::new();
        from.write_tls(&mut bytes).unwrap();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets()?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    Ok(())
}

/// Connects to the host "host", which has the first certificate and the first key of `server`.
#[track_caller]
fn assert_outcome(client: &ClientConfig, server: &str, words: &str) {
    for version in rustls::ALL_VERSIONS {
        let chain = vec![CertificateDer::from_pem_slice(server.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(server.as_bytes()).unwrap();
        let identity = CertifiedKey::new(chain, any_supported_type(&key).unwrap());
        let config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[*version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        let to = ServerConnection::new(Arc::new(config)).unwrap();
        let from = ClientConnection::new(Arc::new(client.clone()), "host".try_into().unwrap());
        let outcome = match handshake(from.unwrap().into(), to.into()) {
            Ok(()) => "connected".to_owned(),
            Err(error) => format!("{error}; {}", remedy(&error.to_string(), "").unwrap()),
        };
        assert!(outcome.contains(words), "{version:?}: {outcome}");
        assert!(!outcome.contains("OtherError"), "{outcome}");
    }
}

#[test]
fn a_pinned_certificate_needs_only_its_key() {
    let (authority, issued) = issue("host", 3000);
    let (_, expired) = issue("other", 2001);
    let pins = file(&format!("{VERSION_1}{expired}{authority}"));
    let tls = ClientTls {
        pinned_file: Some(pins.path().into()),
        ..ClientTls::default()
    };
    let client = tls.config().unwrap();
    assert_outcome(&client, VERSION_1, "connected");
    assert_outcome(&client, &expired, "connected");
    assert_outcome(&client, &issued, "add it to `pinned_file`");
    let impostor = KeyPair::generate().unwrap().serialize_pem() + &expired;
    assert_outcome(&client, &impostor, "lacks the certificate's key");

    let lenient = ClientTls::default()
        .config_with(Verification::Signature)
        .unwrap();
    assert_outcome(&lenient, VERSION_1, "connected");
    assert_outcome(&lenient, &impostor, "lacks the certificate's key");
}

#[test]
fn an_authority_vouches_only_for_the_expected_name() {
    let (authority, broker) = issue("broker", 3000);
    let (second, host) = issue("host", 3000);
    let (_, expired) = issue("host", 2001);
    for (trusted, name, server, words) in [
        (&authority, Some("broker"), broker.as_str(), "connected"),
        (&authority, None, broker.as_str(), "`server_name` must be"),
        (&second, None, host.as_str(), "connected"),
        (
            &second,
            Some("broker"),
            host.as_str(),
            "`server_name` must be",
        ),
        (
            &second,
            Some("broker"),
            broker.as_str(),
            "name its authority",
        ),
        (&host, None, host.as_str(), "connected"),
        (&expired, None, expired.as_str(), "renew"),
        (&authority, None, VERSION_1, "`pinned_file` in place of"),
    ] {
        let trusted = file(trusted);
        let tls = ClientTls {
            ca_file: Some(trusted.path().into()),
            server_name: name.map(str::to_owned),
            ..ClientTls::default()
        };
        assert_outcome(&tls.config().unwrap(), server, words);
    }
}

#[test]
fn a_client_certificate_of_any_version_must_fit_its_key() {
    let old = file(VERSION_1);
    let new = file(&issue("app", 3000).1);
    assert!(identity(old.path(), old.path()).is_ok());
    assert!(identity(new.path(), new.path()).is_ok());
    let error = identity(old.path(), new.path()).unwrap_err();
    assert!(error.0.contains("does not fit"), "{error}");
}
