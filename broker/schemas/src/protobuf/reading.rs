//! From a text to descriptors.

use super::bounds::{SentAs, check_file, check_nesting};
use super::known;
use crate::limits::{SCHEMA_BYTES_MAX, STACK_BYTES};
use crate::{Reference, SchemaError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::FileDescriptor;
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use std::cell::RefCell;
use std::collections::HashMap;
use std::path::Path;
use std::rc::Rc;

/// What the file itself is called; those that it imports have the names of the references.
const OWN_NAME: &str = "schema.proto";

/// Reads a file and all that it imports: the references, and what comes with protoc.
pub(super) fn read(text: &str, references: &[Reference<'_>]) -> Result<FileDescriptor, SchemaError> {
    let too_long = references
        .iter()
        .map(|reference| reference.text)
        .chain([text])
        .find(|text| text.len() > SCHEMA_BYTES_MAX);
    if let Some(text) = too_long {
        return Err(SchemaError::TooLong { bytes: text.len() });
    }
    // A file must not import itself, whatever the others are called.
    let mut name = OWN_NAME.to_owned();
    while references.iter().any(|reference| reference.name == name) {
        name.insert(0, '_');
    }
    let sources = references.iter().map(|reference| (reference.name.to_owned(), reference.text.to_owned()));
    let sources: HashMap<String, String> = sources.chain([(name.clone(), text.to_owned())]).collect();
    sources.values().try_for_each(|source| check_nesting(source))?;
    stacker::grow(STACK_BYTES, || {
        let missing = Rc::new(RefCell::new(None));
        let (google, missing_there) = (GoogleFileResolver::new(), Rc::clone(&missing));
        let mut compiler =
            Compiler::with_file_resolver(Sources { known: sources, google, missing: missing_there });
        let compiled = compiler.include_imports(true).open_file(&name).map(|_| ());
        compiled.map_err(|error| match missing.take() {
            Some(missing) => SchemaError::Unknown(missing),
            None => SchemaError::Invalid(error.to_string()),
        })?;
        let file = compiler.descriptor_pool().get_file_by_name(&name);
        file.ok_or_else(|| SchemaError::Invalid("the file describes nothing".to_owned()))
    })
}

/// The bytes of a file descriptor, if the text is one in base64. No `.proto` file is: each has white space or punctuation.
pub(super) fn described(text: &str) -> Option<Vec<u8>> {
    let text = text.trim();
    if text.is_empty() { None } else { STANDARD.decode(text).ok() }
}

struct Sources {
    known: HashMap<String, String>,
    google: GoogleFileResolver,
    /// The file that there is not.
    missing: Rc<RefCell<Option<String>>>,
}

impl FileResolver for Sources {
    fn resolve_path(&self, path: &Path) -> Option<String> {
        path.to_str().map(str::to_owned)
    }

    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let Some(source) = self.known.get(name) else {
            if let Some(source) = known::source(name) {
                return File::from_source(name, &source);
            }
            let found = self.google.open_file(name);
            return found.inspect_err(|_| drop(self.missing.replace(Some(name.to_owned()))));
        };
        let Some(bytes) = described(source) else {
            let file = File::from_source(name, source)?;
            check_file(file.file_descriptor_proto(), SentAs::Text).map_err(protox::Error::new)?;
            return Ok(file);
        };
        let file = File::decode_file_descriptor_proto(bytes.as_slice()).map_err(protox::Error::new)?;
        let mut file = file.file_descriptor_proto().clone();
        check_file(&file, SentAs::Descriptor).map_err(protox::Error::new)?;
        file.name = Some(name.to_owned());
        Ok(File::from_file_descriptor_proto(file))
    }
}
