//! Writes a compiled file as `.proto` text. Messages keep their order, because values name them by
//! index.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, ServiceDescriptor, Syntax, Value,
};
use std::collections::BTreeSet;

/// Maximum size of the text. A number in a descriptor can stand for a long name.
const TEXT_BYTES_MAX: usize = 8 << 20;

pub(super) fn file(file: &FileDescriptor) -> Result<String, String> {
    let mut printer = Printer {
        text: String::new(),
        depth: 0,
        is_proto2: file.syntax() == Syntax::Proto2,
    };
    printer.header(file);
    for message in file.messages() {
        printer.message(&message);
    }
    for enumeration in file.enums() {
        printer.enumeration(&enumeration);
    }
    for extension in file.extensions() {
        printer.extension(&extension);
    }
    for service in file.services() {
        printer.service(&service);
    }
    super::compile::within(printer.text.len(), TEXT_BYTES_MAX, "bytes with full names")?;
    Ok(printer.text)
}

/// Returns the fields of a message in the order of their declaration.
pub(super) fn declared_fields(message: &MessageDescriptor) -> Vec<FieldDescriptor> {
    let declared = message.descriptor_proto().field.iter();
    declared
        .filter_map(|field| message.get_field_by_name(field.name()))
        .collect()
}

/// Returns the key and the value of a map field.
pub(super) fn map_fields(field: &FieldDescriptor) -> Option<(FieldDescriptor, FieldDescriptor)> {
    let kind = field.kind();
    let entry = kind.as_message().filter(|_| field.is_map())?;
    entry.get_field(1).zip(entry.get_field(2))
}

struct Printer {
    text: String,
    depth: usize,
    is_proto2: bool,
}

impl Printer {
    fn header(&mut self, file: &FileDescriptor) {
        let version = if self.is_proto2 { 2 } else { 3 };
        self.line(&format!("syntax = \"proto{version}\";"));
        if !file.package_name().is_empty() {
            self.line(&format!("package {};", file.package_name()));
        }
        let proto = file.file_descriptor_proto();
        let imports: BTreeSet<(&String, i32)> = proto.dependency.iter().zip(0..).collect();
        for (name, index) in imports {
            let is_public = proto.public_dependency.contains(&index);
            let public = if is_public { "public " } else { "" };
            self.line(&format!("import {public}{};", quoted(name)));
        }
        self.option_lines(&file.options());
    }

    fn message(&mut self, message: &MessageDescriptor) {
        self.open("message", message.name(), &message.options());
        // `map<K, V>` hides a nested message, which some clients count in message indexes and others
        // don't. It is written out if that would change the index of another message.
        let hides_entries = message
            .child_messages()
            .is_sorted_by_key(|child| child.is_map_entry());
        for child in message.child_messages() {
            if !(hides_entries && child.is_map_entry()) {
                self.message(&child);
            }
        }
        for enumeration in message.child_enums() {
            self.enumeration(&enumeration);
        }
        for field in declared_fields(message) {
            self.field(&field, hides_entries);
        }
        for range in message.extension_ranges() {
            let last = range.end.saturating_sub(1);
            self.line(&format!("extensions {} to {last};", range.start));
        }
        for range in message.reserved_ranges() {
            self.reserved(range.start.into(), i64::from(range.end) - 1);
        }
        for name in message.reserved_names() {
            self.line(&format!("reserved {};", quoted(name)));
        }
        for extension in message.child_extensions() {
            self.extension(&extension);
        }
        self.close();
    }

    /// Writes a field. The first field of a oneof writes the whole oneof.
    fn field(&mut self, field: &FieldDescriptor, hides_entries: bool) {
        if let Some(oneof) = field.containing_oneof().filter(|one| !one.is_synthetic()) {
            if oneof.fields().next().as_ref() == Some(field) {
                self.open("oneof", oneof.name(), &oneof.options());
                for member in oneof.fields() {
                    let proto = member.field_descriptor_proto();
                    self.declaration(&type_name(proto), proto, &member.options());
                }
                self.close();
            }
            return;
        }
        let proto = field.field_descriptor_proto();
        let kind = match map_fields(field).filter(|_| hides_entries) {
            Some((key, value)) => format!(
                "map<{}, {}>",
                type_name(key.field_descriptor_proto()),
                type_name(value.field_descriptor_proto())
            ),
            None => self.labelled_type(proto),
        };
        self.declaration(&kind, proto, &field.options());
    }

    fn extension(&mut self, extension: &ExtensionDescriptor) {
        let proto = extension.field_descriptor_proto();
        self.line(&format!("extend {} {{", proto.extendee()));
        self.depth += 1;
        self.declaration(&self.labelled_type(proto), proto, &extension.options());
        self.close();
    }

    fn labelled_type(&self, field: &FieldDescriptorProto) -> String {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if self.is_proto2 || field.proto3_optional() => "optional ",
            Label::Optional => "",
        };
        format!("{label}{}", type_name(field))
    }

    fn declaration(&mut self, kind: &str, field: &FieldDescriptorProto, set: &DynamicMessage) {
        let mut all = options(set);
        if let Some(default) = &field.default_value {
            all.push(match field.r#type() {
                Type::String => format!("default = {}", quoted(default)),
                // A descriptor has bytes in their escaped form.
                Type::Bytes => format!("default = \"{default}\""),
                _ => format!("default = {default}"),
            });
        }
        let json_name = field
            .json_name
            .as_deref()
            .filter(|_| field.extendee.is_none());
        if let Some(name) = json_name.filter(|name| *name != camel_case(field.name())) {
            all.push(format!("json_name = {}", quoted(name)));
        }
        self.numbered(&format!("{kind} {}", field.name()), field.number(), &all);
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor) {
        self.open("enum", enumeration.name(), &enumeration.options());
        let declared = enumeration.enum_descriptor_proto().value.iter();
        for value in declared.filter_map(|value| enumeration.get_value_by_name(value.name())) {
            self.numbered(value.name(), value.number(), &options(&value.options()));
        }
        for range in enumeration.reserved_ranges() {
            self.reserved((*range.start()).into(), (*range.end()).into());
        }
        for name in enumeration.reserved_names() {
            self.line(&format!("reserved {};", quoted(name)));
        }
        self.close();
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        self.open("service", service.name(), &service.options());
        for method in service.methods() {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            let signature = format!(
                "{}({}.{}) returns ({}.{})",
                method.name(),
                stream(method.is_client_streaming()),
                method.input().full_name(),
                stream(method.is_server_streaming()),
                method.output().full_name()
            );
            self.open("rpc", &signature, &method.options());
            self.close();
        }
        self.close();
    }

    fn numbered(&mut self, head: &str, number: i32, options: &[String]) {
        match options {
            [] => self.line(&format!("{head} = {number};")),
            _ => self.line(&format!("{head} = {number} [{}];", options.join(", "))),
        }
    }

    fn reserved(&mut self, first: i64, last: i64) {
        if first == last {
            self.line(&format!("reserved {first};"));
        } else {
            self.line(&format!("reserved {first} to {last};"));
        }
    }

    fn open(&mut self, keyword: &str, name: &str, options: &DynamicMessage) {
        if self.depth == 0 {
            self.line("");
        }
        self.line(&format!("{keyword} {name} {{"));
        self.depth += 1;
        self.option_lines(options);
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    fn option_lines(&mut self, set: &DynamicMessage) {
        for option in options(set) {
            self.line(&format!("option {option};"));
        }
    }

    fn line(&mut self, line: &str) {
        if self.text.len() <= TEXT_BYTES_MAX {
            self.text.extend(std::iter::repeat_n("  ", self.depth));
            self.text.extend([line, "\n"]);
        }
    }
}

fn type_name(field: &FieldDescriptorProto) -> String {
    match field.r#type() {
        // The compiler refuses this word, as it refuses groups.
        Type::Group => "group".to_owned(),
        _ if !field.type_name().is_empty() => field.type_name().to_owned(),
        scalar => scalar
            .as_str_name()
            .trim_start_matches("TYPE_")
            .to_lowercase(),
    }
}

fn options(set: &DynamicMessage) -> Vec<String> {
    assignments(set, ['(', ')'], " = ")
}

/// Returns the fields of a message as text, a repeated field once for each value. The library's own
/// text has the entries of maps in random order.
fn assignments(message: &DynamicMessage, [open, close]: [char; 2], sign: &str) -> Vec<String> {
    let fields = message
        .fields()
        .map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let extensions = message.extensions().map(|(field, value)| {
        let name = format!("{open}{}{close}", field.full_name());
        (name, field.kind(), value)
    });
    let mut all = Vec::new();
    let mut bytes = 0;
    for (name, kind, value) in fields.chain(extensions) {
        for item in items(value, &kind) {
            let assignment = format!("{name}{sign}{}", literal(&item, &kind));
            bytes += assignment.len();
            all.push(assignment);
            if bytes > TEXT_BYTES_MAX {
                return all;
            }
        }
    }
    all
}

fn items(value: &Value, kind: &Kind) -> Vec<Value> {
    match (value, kind) {
        (Value::List(items), _) => items.clone(),
        (Value::Map(map), Kind::Message(descriptor)) => {
            let mut pairs = Vec::from_iter(map);
            pairs.sort_by_key(|(key, _)| *key);
            let entries = pairs.into_iter().map(|(key, value)| {
                let mut entry = DynamicMessage::new(descriptor.clone());
                entry.set_field_by_number(1, key.clone().into());
                entry.set_field_by_number(2, value.clone());
                Value::Message(entry)
            });
            entries.collect()
        }
        _ => vec![value.clone()],
    }
}

fn literal(value: &Value, kind: &Kind) -> String {
    match (value, kind) {
        (Value::Message(message), _) => {
            format!(
                "{{ {} }}",
                assignments(message, ['[', ']'], ": ").join(", ")
            )
        }
        (Value::EnumNumber(number), Kind::Enum(enumeration)) => enumeration
            .get_value(*number)
            .map_or_else(|| number.to_string(), |value| value.name().to_owned()),
        _ => value.to_string(),
    }
}

fn quoted(text: &str) -> String {
    Value::String(text.to_owned()).to_string()
}

/// Returns the default JSON name of a field.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut result = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        result.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        result.extend(letters);
    }
    result
}
