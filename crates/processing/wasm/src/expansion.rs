//! Limits the expanded size of a component before it is compiled.
//!
//! Wasmtime copies the definitions of a nested component for each of its instances, and checks its
//! limits only afterwards. Forty levels with two instances each would take all memory. The expanded
//! size counts the bytes of these copies, without code and data, which instances share.

use wasmparser::{
    BinaryReaderError, ComponentAlias, ComponentExternalKind, ComponentInstance,
    ComponentOuterAliasKind, ComponentTypeRef, Encoding, Instance, Parser, Payload,
};

const EXPANDED_BYTES_MAX: usize = 8 << 20;
/// Size that each instance of a component adds, also of an empty one.
const INSTANCE_BYTES: usize = EXPANDED_BYTES_MAX / 4096;
/// Size that each instance of a module adds. The instances that can run take half of the limit.
const CORE_INSTANCE_BYTES: usize =
    EXPANDED_BYTES_MAX / 2 / crate::engine::CORE_INSTANCES_PER_COMPONENT as usize;
/// Size of a component that an import or an instance provides. No toolchain instantiates these.
const UNKNOWN: usize = usize::MAX;

/// A component or module whose sections are being read.
#[derive(Default)]
struct Scope {
    is_component: bool,
    expanded_bytes: usize,
    /// Expanded sizes by component index.
    components: Vec<usize>,
}

/// Returns false for malformed bytes: Wasmtime reports them before it expands anything.
pub(crate) fn is_too_large(component: &[u8]) -> bool {
    expanded_bytes(component).is_ok_and(|bytes| bytes > EXPANDED_BYTES_MAX)
}

fn expanded_bytes(component: &[u8]) -> Result<usize, BinaryReaderError> {
    let mut outer = Vec::new();
    let mut scope = Scope::default();
    for payload in Parser::new(0).parse_all(component) {
        match payload? {
            Payload::Version { encoding, .. } => {
                outer.push(std::mem::take(&mut scope));
                scope.is_component = encoding == Encoding::Component;
            }
            Payload::End(_) => {
                let ended = std::mem::replace(&mut scope, outer.pop().unwrap_or_default());
                if ended.is_component {
                    scope.components.push(ended.expanded_bytes);
                }
            }
            Payload::ModuleSection { .. }
            | Payload::ComponentSection { .. }
            | Payload::CustomSection(_) => scope.add(1),
            section if scope.is_component => scope.read(section, &outer)?,
            _ => {}
        }
    }
    Ok(scope.components.pop().unwrap_or_default())
}

impl Scope {
    fn read(&mut self, section: Payload<'_>, outer: &[Self]) -> Result<(), BinaryReaderError> {
        self.add(
            section
                .as_section()
                .map_or(0, |(_, range)| (range.end - range.start) as usize),
        );
        match section {
            Payload::InstanceSection(instances) => {
                for instance in instances {
                    if let Instance::Instantiate { .. } = instance? {
                        self.add(CORE_INSTANCE_BYTES);
                    }
                }
            }
            Payload::ComponentInstanceSection(instances) => {
                for instance in instances {
                    if let ComponentInstance::Instantiate {
                        component_index, ..
                    } = instance?
                    {
                        self.add(
                            self.component(component_index)
                                .saturating_add(INSTANCE_BYTES),
                        );
                    }
                }
            }
            Payload::ComponentAliasSection(aliases) => {
                for alias in aliases {
                    let size = self.aliased(&alias?, outer);
                    self.components.extend(size);
                }
            }
            Payload::ComponentImportSection(imports) => {
                for import in imports {
                    if let ComponentTypeRef::Component(_) = import?.ty {
                        self.components.push(UNKNOWN);
                    }
                }
            }
            Payload::ComponentExportSection(exports) => {
                for export in exports {
                    let export = export?;
                    if export.kind == ComponentExternalKind::Component {
                        self.components.push(self.component(export.index));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the expanded size of an alias's target if that is a component.
    fn aliased(&self, alias: &ComponentAlias<'_>, outer: &[Self]) -> Option<usize> {
        match *alias {
            ComponentAlias::Outer {
                kind: ComponentOuterAliasKind::Component,
                count,
                index,
            } => {
                let scope = outer.iter().chain([self]).nth_back(count as usize)?;
                Some(scope.component(index))
            }
            ComponentAlias::InstanceExport {
                kind: ComponentExternalKind::Component,
                ..
            } => Some(UNKNOWN),
            _ => None,
        }
    }

    fn component(&self, index: u32) -> usize {
        *self.components.get(index as usize).unwrap_or(&UNKNOWN)
    }

    fn add(&mut self, bytes: usize) {
        self.expanded_bytes = self.expanded_bytes.saturating_add(bytes);
    }
}
