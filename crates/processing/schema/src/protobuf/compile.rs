//! Compiles a file with its imports, within limits. It never reads the disk.

use super::builtin;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage, Value};
use protox::file::File;
use std::collections::BTreeMap;

/// Name of the schema's own file, as in Confluent's registry.
const ROOT: &str = "default";
/// Maximum number of direct and indirect imports.
const IMPORTS_MAX: usize = 1_000;
/// Maximum size of a schema with all imported files.
const SOURCE_BYTES_MAX: usize = 4 << 20;
/// Maximum number of messages, fields, enum values and options in all files.
const ELEMENTS_MAX: usize = 30_000;
/// Maximum number of pairs of a field and a reserved or extension range of its message. The library
/// makes an error for each pair that overlaps.
const RANGE_CHECKS_MAX: usize = 100_000;
/// Maximum length of a full name. The library stores one for each element.
const NAME_BYTES_MAX: usize = 1_000;
/// Maximum number of messages in the name and value of an option, which are parsed by recursion.
const OPTION_MESSAGES_MAX: usize = 90;
/// Maximum number of source locations for errors with line numbers. Each error searches them all.
const LOCATIONS_MAX: usize = 10_000;

/// Compiles the text of a file.
pub(super) fn text(text: &str, used: &BTreeMap<String, String>) -> Result<FileDescriptor, String> {
    let mut compiler = Compiler::new(used);
    compiler.add_source(ROOT, text)?;
    compiler.root()
}

/// Compiles an encoded `FileDescriptorProto`.
pub(super) fn descriptor(
    bytes: &[u8],
    used: &BTreeMap<String, String>,
) -> Result<FileDescriptor, String> {
    let malformed = |error| format!("it is neither .proto text nor a descriptor: {error}");
    let mut file = FileDescriptorProto::decode(bytes).map_err(malformed)?;
    file.source_code_info = None;
    let mut compiler = Compiler::new(used);
    compiler.prepare(ROOT, &file)?;
    // Unlike `FileDescriptorProto`, a dynamic message keeps custom options.
    let mut whole = DynamicMessage::decode(file.descriptor(), bytes).map_err(malformed)?;
    whole.set_field_by_name("name", Value::String(ROOT.to_owned()));
    whole.clear_field_by_name("source_code_info");
    compiler
        .pool
        .decode_file_descriptor_proto(whole.encode_to_vec().as_slice())
        .map_err(|error| error.to_string())?;
    compiler.root()
}

struct Compiler<'a> {
    used: &'a BTreeMap<String, String>,
    pool: DescriptorPool,
    /// Files whose imports are being added.
    importing: Vec<String>,
    imports: usize,
    source_bytes: usize,
    elements: usize,
    range_checks: usize,
}

impl<'a> Compiler<'a> {
    fn new(used: &'a BTreeMap<String, String>) -> Self {
        Self {
            used,
            pool: DescriptorPool::new(),
            importing: Vec::new(),
            imports: 0,
            source_bytes: 0,
            elements: 0,
            range_checks: 0,
        }
    }

    fn root(&self) -> Result<FileDescriptor, String> {
        let root = self.pool.get_file_by_name(ROOT);
        root.ok_or_else(|| "it has no file".to_owned())
    }

    fn add_source(&mut self, name: &str, text: &str) -> Result<(), String> {
        self.source_bytes += text.len();
        within(
            self.source_bytes,
            SOURCE_BYTES_MAX,
            "bytes with its imports",
        )?;
        let parsed = File::from_source(name, text).map_err(|error| with_position(&error))?;
        let mut file = FileDescriptorProto::from(parsed);
        // Confluent's registry knows its own options without an import.
        if text.contains("(confluent.")
            && file.package() != "confluent"
            && !file.dependency.iter().any(|name| name == builtin::META)
        {
            file.dependency.push(builtin::META.to_owned());
        }
        let positions = file.source_code_info.take();
        self.prepare(name, &file)?;
        let Err(error) = self.pool.add_file_descriptor_proto(file.clone()) else {
            return Ok(());
        };
        file.source_code_info = positions.filter(|all| all.location.len() <= LOCATIONS_MAX);
        let located = self.pool.add_file_descriptor_proto(file).err();
        Err(with_position(&located.unwrap_or(error)))
    }

    /// Checks the limits for a file, and adds its imports.
    fn prepare(&mut self, name: &str, file: &FileDescriptorProto) -> Result<(), String> {
        let tree = DynamicMessage::decode(file.descriptor(), file.encode_to_vec().as_slice())
            .map_err(|_| "its messages nest too deeply".to_owned())?;
        self.measure(&tree, file.package().len())?;
        self.imports += file.dependency.len().max(file.public_dependency.len());
        within(self.imports, IMPORTS_MAX, "imports")?;
        self.importing.push(name.to_owned());
        for import in &file.dependency {
            self.import(import)?;
        }
        self.importing.pop();
        Ok(())
    }

    fn import(&mut self, name: &str) -> Result<(), String> {
        if self.importing.iter().any(|outer| outer == name) {
            return Err(format!("the file {name:?} imports itself"));
        }
        if self.pool.get_file_by_name(name).is_some() {
            return Ok(());
        }
        if let Some(well_known) = DescriptorPool::global().get_file_by_name(name) {
            let file = well_known.file_descriptor_proto().clone();
            for import in &file.dependency {
                self.import(import)?;
            }
            let added = self.pool.add_file_descriptor_proto(file);
            return added.map_err(|error| error.to_string());
        }
        let text = self.used.get(name).cloned();
        let text = text.or_else(|| builtin::source(name)).ok_or_else(|| {
            format!("it imports {name:?}, which is not built in and not among its references")
        })?;
        self.add_source(name, &text)
    }

    /// Checks the limits for an element of a descriptor and for its children.
    fn measure(&mut self, element: &DynamicMessage, scope_bytes: usize) -> Result<(), String> {
        let text = |name: &str| {
            let value = element.get_field_by_name(name);
            value
                .and_then(|value| value.as_str().map(str::to_owned))
                .unwrap_or_default()
        };
        let count = |name: &str| {
            let value = element.get_field_by_name(name);
            value
                .and_then(|value| value.as_list().map(<[Value]>::len))
                .unwrap_or(0)
        };
        self.elements += 1;
        within(self.elements, ELEMENTS_MAX, "definitions and options")?;
        let name_bytes = scope_bytes + text("name").len();
        within(
            name_bytes.max(text("type_name").len()),
            NAME_BYTES_MAX,
            "bytes in a name",
        )?;
        let nested = count("name") + text("aggregate_value").matches(['{', '<']).count();
        within(nested, OPTION_MESSAGES_MAX, "messages in an option")?;
        self.range_checks += (count("field") + count("value"))
            * (count("reserved_range") + count("extension_range"));
        within(
            self.range_checks,
            RANGE_CHECKS_MAX,
            "pairs of a field and a range",
        )?;
        for (_, value) in element.fields() {
            let children = value.as_list().unwrap_or(std::slice::from_ref(value));
            for child in children.iter().filter_map(Value::as_message) {
                self.measure(child, name_bytes)?;
            }
        }
        Ok(())
    }
}

pub(super) fn within(found: usize, limit: usize, what: &str) -> Result<(), String> {
    if found > limit {
        return Err(format!("it has more than {limit} {what}"));
    }
    Ok(())
}

/// Formats an error of the libraries, whose debug form is `file:line:column: message`.
fn with_position(error: &dyn std::fmt::Debug) -> String {
    let text = format!("{error:?}");
    match text
        .strip_prefix(ROOT)
        .and_then(|rest| rest.strip_prefix(':'))
    {
        Some(rest) if rest.starts_with(' ') => rest.trim_start().to_owned(),
        Some(rest) => format!("line {rest}"),
        None => text,
    }
}
