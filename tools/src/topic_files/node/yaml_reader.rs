//! Reads YAML, with its anchors, aliases and merge keys.

use super::{Content, Node, Place, insert_new};
use crate::topic_files::limits::COPIED_BYTES_MAX;
use raftline_text::pasted_character_hint;
use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Returns each document of a file.
pub(in crate::topic_files) fn read(file: &Arc<str>, text: &str) -> anyhow::Result<Vec<Node>> {
    let mut reader = Reader {
        file,
        text,
        parser: Parser::new_from_str(text),
        anchors: HashMap::new(),
        copied_bytes: 0,
    };

    let mut documents = Vec::new();
    loop {
        match reader.next_event()? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd, _) => {}
            (event, place) => documents.push(reader.node(event, place, 0)?),
        }
    }
}

struct Reader<'a> {
    file: &'a Arc<str>,
    text: &'a str,
    parser: Parser<'a, StrInput<'a>>,
    /// The anchored values, by the parser's anchor id.
    anchors: HashMap<usize, Node>,
    copied_bytes: usize,
}

impl<'a> Reader<'a> {
    fn next_event(&mut self) -> anyhow::Result<(Event<'a>, Place)> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, self.place(span.start.line()))),
            Some(Err(error)) => {
                let line = error.marker().line();
                let hint = hint(self.text, line);
                let cause = format!("invalid YAML: {}{hint}", error.info());
                Err(self.place(line).error(cause))
            }
            None => Ok((Event::StreamEnd, self.place(1))),
        }
    }

    /// Reads the value that starts with `event`.
    fn node(&mut self, event: Event<'a>, place: Place, depth: usize) -> anyhow::Result<Node> {
        place.check_depth(depth)?;

        let (content, anchor) = match event {
            Event::Scalar(text, style, anchor, None) => (scalar(&text, style), anchor),
            Event::SequenceStart(anchor, None) => (self.list(depth)?, anchor),
            Event::MappingStart(anchor, None) => (self.mapping(depth)?, anchor),
            Event::Alias(anchor) => (self.alias(anchor, &place)?, NO_ANCHOR),
            _ => {
                return Err(
                    place.error("YAML tags such as !!str are not supported: remove the tag")
                );
            }
        };

        let node = Node { place, content };
        if anchor != NO_ANCHOR {
            self.count_copy(memory_bytes(&node), &node.place)?;
            self.anchors.insert(anchor, node.clone());
        }

        Ok(node)
    }

    fn list(&mut self, depth: usize) -> anyhow::Result<Content> {
        let mut items = Vec::new();
        loop {
            match self.next_event()? {
                (Event::SequenceEnd, _) => return Ok(Content::List(items)),
                (event, place) => items.push(self.node(event, place, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> anyhow::Result<Content> {
        let mut entries = BTreeMap::new();
        loop {
            let key = match self.next_event()? {
                (Event::MappingEnd, _) => break,
                (event, place) => self.node(event, place, depth + 1)?,
            };

            let (event, _) = self.next_event()?;
            let value = self.node(event, key.place.clone(), depth + 1)?;
            insert_new(&mut entries, key.text()?.to_owned(), value)?;
        }

        // A mapping's own keys override merged ones, and an earlier merged mapping overrides a later one.
        if let Some(merged) = entries.remove("<<") {
            let sources = match &merged.content {
                Content::List(sources) => sources.as_slice(),
                Content::Null | Content::Text(_) | Content::Mapping(_) => {
                    std::slice::from_ref(&merged)
                }
            };

            for source in sources {
                for (key, value) in source.mapping()? {
                    entries.entry(key.clone()).or_insert_with(|| value.clone());
                }
            }
        }

        Ok(Content::Mapping(entries))
    }

    fn alias(&mut self, anchor: usize, place: &Place) -> anyhow::Result<Content> {
        let Some(node) = self.anchors.get(&anchor) else {
            return Err(place.error("an alias cannot refer to a value that contains it"));
        };

        let bytes = memory_bytes(node);
        let content = node.content.clone();
        self.count_copy(bytes, place)?;
        Ok(content)
    }

    fn count_copy(&mut self, bytes: usize, place: &Place) -> anyhow::Result<()> {
        self.copied_bytes += bytes;
        if self.copied_bytes > COPIED_BYTES_MAX {
            return Err(place.error(format!(
                "the anchors and aliases expand to more than {} MiB: split the file",
                COPIED_BYTES_MAX >> 20
            )));
        }

        Ok(())
    }

    fn place(&self, line: usize) -> Place {
        Place {
            file: Arc::clone(self.file),
            line,
        }
    }
}

/// Names an invisible cause of a syntax error on `line`. The parser reports a tab at the value before it.
fn hint(text: &str, line: usize) -> String {
    let next_line = text.lines().nth(line).unwrap_or_default();
    if next_line.trim_start_matches(' ').starts_with('\t') {
        return format!("\nline {} is indented with a tab: use spaces", line + 1);
    }

    pasted_character_hint(text)
}

fn scalar(text: &str, style: ScalarStyle) -> Content {
    if style == ScalarStyle::Plain && matches!(text, "" | "~" | "null" | "Null" | "NULL") {
        Content::Null
    } else {
        Content::Text(text.to_owned())
    }
}

fn memory_bytes(node: &Node) -> usize {
    let content_bytes: usize = match &node.content {
        Content::Null => 0,
        Content::Text(text) => text.len(),
        Content::List(items) => items.iter().map(memory_bytes).sum(),
        Content::Mapping(entries) => entries
            .iter()
            .map(|(key, value)| key.len() + memory_bytes(value))
            .sum(),
    };

    size_of::<Node>() + content_bytes
}

/// The parser's anchor id for a value without an anchor.
const NO_ANCHOR: usize = 0;
