//! The bounds on the files that `raftline apply` reads.

/// The size of the largest file.
pub(super) const FILE_BYTES_MAX: usize = 16 << 20;

/// The deepest nesting of lists and mappings.
pub(super) const DEPTH_MAX: usize = 32;

/// The values and the text that the anchors and aliases of one YAML file may copy. Nested aliases grow exponentially.
pub(super) const COPIED_VALUES_MAX: usize = 300_000;
pub(super) const COPIED_BYTES_MAX: usize = 16 << 20;

/// The length up to which nested keys are joined into a config's name. Each nested key repeats the keys above it.
pub(super) const CONFIG_NAME_BYTES_MAX: usize = 100;
