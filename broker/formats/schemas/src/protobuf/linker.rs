//! Resolves the names of a file against the files that it imports.

use super::built_in;
use super::source::SourceFile;
use super::structure::reduce;
use crate::{Reference, SchemaError, Validation};
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorError, DescriptorPool, FileDescriptor};
use std::collections::HashSet;

/// Returns a file name for the schema that is being parsed, chosen to differ from the names of all its references.
pub(super) fn own_name(references: &[Reference<'_>]) -> String {
    let mut name = "schema.proto".to_owned();
    while references.iter().any(|reference| reference.name == name) {
        name.insert(0, '_');
    }
    name
}

/// Resolves a file. Its imports come from `references` or are built in. References are already stored, so they are read leniently.
pub(super) fn resolve(
    source: &SourceFile,
    references: &[Reference<'_>],
    validation: Validation,
) -> Result<FileDescriptor, SchemaError> {
    Linker::new(references, DescriptorPool::new()).add(source, validation)
}

/// Returns the descriptor pool that defines the options which a file may use. It includes Confluent's options even if
/// the file does not import them.
pub(super) fn options_pool(file: &FileDescriptor) -> DescriptorPool {
    let mut linker = Linker::new(&[], file.parent_pool().clone());
    // This fails if the file defines the same names itself; its own definitions then apply.
    drop(linker.import(built_in::CONFLUENT_OPTIONS));
    linker.pool
}

struct Linker<'r> {
    references: &'r [Reference<'r>],
    pool: DescriptorPool,
    /// The chain of files whose imports are being loaded.
    importing: Vec<String>,
    has_built_in_files: bool,
}

impl<'r> Linker<'r> {
    const fn new(references: &'r [Reference<'r>], pool: DescriptorPool) -> Self {
        Self {
            references,
            pool,
            importing: Vec::new(),
            has_built_in_files: false,
        }
    }

    fn add(
        &mut self,
        source: &SourceFile,
        validation: Validation,
    ) -> Result<FileDescriptor, SchemaError> {
        let mut file = reduce(&source.file, validation)?;
        file.source_code_info.clone_from(&source.positions);
        let name = file.name().to_owned();
        self.importing.push(name.clone());

        let imported = file
            .dependency
            .iter()
            .try_for_each(|import| self.import(import));
        self.importing.pop();
        imported?;
        self.add_public_imports(&mut file);

        if let Err(error) = self.pool.add_file_descriptor_proto(file.clone()) {
            self.add_implicit_imports(&mut file);
            self.pool
                .add_file_descriptor_proto(file)
                .map_err(|_| located(&error))?;
        }

        self.pool
            .get_file_by_name(&name)
            .ok_or(SchemaError::Unknown(name))
    }

    fn import(&mut self, name: &str) -> Result<(), SchemaError> {
        if self.importing.iter().any(|open| open == name) {
            return Err(SchemaError::Invalid(format!(
                "import cycle detected: {} -> {name}",
                self.importing.join(" -> ")
            )));
        }

        if self.pool.get_file_by_name(name).is_some() {
            return Ok(());
        }

        let reference = self
            .references
            .iter()
            .rfind(|reference| reference.name == name);
        let Some(text) = reference
            .map(|reference| reference.text.to_owned())
            .or_else(|| built_in::source(name))
        else {
            let built_in = DescriptorPool::global().get_file_by_name(name);
            let file = built_in
                .ok_or_else(|| SchemaError::Unknown(name.to_owned()))?
                .file_descriptor_proto()
                .clone();

            self.importing.push(name.to_owned());
            let imported = file
                .dependency
                .iter()
                .try_for_each(|import| self.import(import));

            self.importing.pop();
            imported?;
            return self
                .pool
                .add_file_descriptor_proto(file)
                .map_err(|error| located(&error));
        };

        let added = SourceFile::parse(name, &text)
            .and_then(|source| self.add(&source, Validation::Lenient));
        added.map(drop).map_err(|error| match error {
            SchemaError::Invalid(cause) => SchemaError::Invalid(format!("in {name}: {cause}")),
            other => other,
        })
    }

    /// Adds the files that are reachable through chains of `import public` as direct imports, because the descriptor
    /// library follows only one step.
    fn add_public_imports(&self, file: &mut FileDescriptorProto) {
        let mut visible: HashSet<String> = file.dependency.iter().cloned().collect();
        let mut waiting: Vec<_> = file
            .dependency
            .iter()
            .filter_map(|name| self.pool.get_file_by_name(name))
            .collect();

        while let Some(import) = waiting.pop() {
            for public in import
                .public_dependencies()
                .filter(|public| visible.insert(public.name().to_owned()))
            {
                file.dependency.push(public.name().to_owned());
                waiting.push(public);
            }
        }
    }

    /// Lets a file use types from its indirect imports and from built-in files without importing them, as Confluent's
    /// registry does.
    fn add_implicit_imports(&mut self, file: &mut FileDescriptorProto) {
        if !std::mem::replace(&mut self.has_built_in_files, true) {
            self.importing.push(file.name().to_owned());
            // A file that clashes with a reference is left out.
            for name in built_in::names() {
                drop(self.import(&name));
            }
            self.importing.pop();
        }
        file.dependency
            .extend(self.pool.files().map(|other| other.name().to_owned()));
    }
}

fn located(error: &DescriptorError) -> SchemaError {
    SchemaError::Invalid(match error.line().zip(error.column()) {
        Some((line, column)) => format!("line {}, column {}: {error}", line + 1, column + 1),
        None => error.to_string(),
    })
}
