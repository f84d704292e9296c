//! The algorithm for comparing two schemas whose types may be recursive, shared by all schema languages.
//!
//! Each pair of types is compared once per pass over the schemas. A pair that is still being compared is assumed to be
//! compatible, so a recursive type is compatible if everything else is. If that assumption proves wrong, results that
//! relied on it may be wrong too. The pass then repeats with the known incompatibilities, until it finds no new ones.

use crate::limits::{DEPTH_MAX, INCOMPATIBILITIES_MAX, STACK_BYTES, WORK_MAX};
use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::rc::Rc;

/// One reason why a reader's schema cannot read data written with another schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The code that Confluent's registry uses, such as `MISSING_UNION_BRANCH`.
    pub code: &'static str,
    /// The location of the incompatibility: a JSON pointer into the reader's schema for Avro and JSON Schema, or field
    /// numbers for Protobuf.
    pub path: String,
    /// The details, such as the name of the missing field.
    pub detail: String,
}

/// The error for a comparison that exceeds its work or depth limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the schema is too complex or too deeply nested to be checked against the subject's earlier versions. \
     Simplify it, or set the subject's compatibility to NONE"
)]
pub struct TooComplex;

pub(crate) type ComparisonResult = Result<Vec<Incompatibility>, TooComplex>;

/// The compatibility checks of one schema language.
pub(crate) trait Rules {
    /// One type from each schema.
    type Pair: Copy + Eq + Hash;

    /// Compares two types, and calls [`Comparison::check`] for their nested types.
    fn compare(&self, pair: Self::Pair, comparison: &mut Comparison<'_, Self>) -> ComparisonResult
    where
        Self: Sized;
}

/// The memoised results and the current path of one pass over the two schemas.
pub(crate) struct Comparison<'r, R: Rules> {
    rules: &'r R,
    results: HashMap<R::Pair, Rc<[Incompatibility]>>,
    open: HashSet<R::Pair>,
    /// The pairs of types that the previous pass over the schemas found incompatible.
    refuted: &'r HashMap<R::Pair, Rc<[Incompatibility]>>,
    /// Whether this pass assumed that a recursive pair of types, which was still being compared, is compatible.
    has_assumed: bool,
    work: &'r mut usize,
    path: Vec<String>,
}

/// Returns the incompatibilities of the `root` pair, at most [`INCOMPATIBILITIES_MAX`].
pub(crate) fn compare<R: Rules>(rules: &R, root: R::Pair) -> ComparisonResult {
    let mut refuted = HashMap::new();
    let mut work = 0;
    loop {
        let mut round = Comparison {
            rules,
            results: HashMap::new(),
            open: HashSet::new(),
            refuted: &refuted,
            has_assumed: false,
            work: &mut work,
            path: Vec::new(),
        };
        let found = stacker::grow(STACK_BYTES, || round.check(root))?;
        let Comparison {
            results: mut judged,
            has_assumed,
            ..
        } = round;

        judged.retain(|_, found| !found.is_empty());

        // Assumptions are optimistic, so an incompatibility found despite them is real.
        if !found.is_empty() || !has_assumed || judged.len() == refuted.len() {
            return Ok(found);
        }

        refuted = judged;
    }
}

impl<R: Rules> Comparison<'_, R> {
    /// Returns the incompatibilities of a pair of types. The result is memoised for the current pass over the schemas.
    pub(crate) fn check(&mut self, pair: R::Pair) -> ComparisonResult {
        if let Some(judged) = self.results.get(&pair) {
            return Ok(judged.to_vec());
        }

        if self.open.contains(&pair) {
            self.has_assumed |= !self.refuted.contains_key(&pair);
            return Ok(self
                .refuted
                .get(&pair)
                .map(|found| found.to_vec())
                .unwrap_or_default());
        }

        if self.open.len() >= DEPTH_MAX {
            return Err(TooComplex);
        }

        self.work(1)?;
        self.open.insert(pair);
        let mut found = self.rules.compare(pair, self)?;
        self.open.remove(&pair);
        found.truncate(INCOMPATIBILITIES_MAX);
        self.work(found.len())?;
        self.results.insert(pair, found.as_slice().into());
        Ok(found)
    }

    /// Returns whether a pair has no incompatibilities.
    pub(crate) fn is_compatible(&mut self, pair: R::Pair) -> Result<bool, TooComplex> {
        Ok(self.check(pair)?.is_empty())
    }

    /// Counts `count` steps of work, and fails once the comparison exceeds `WORK_MAX`.
    pub(crate) fn work(&mut self, count: usize) -> Result<(), TooComplex> {
        *self.work += count;
        if *self.work > WORK_MAX {
            Err(TooComplex)
        } else {
            Ok(())
        }
    }

    /// Runs `judge` with `part` appended to the current location in the schema, which incompatibilities report.
    pub(crate) fn below<T>(
        &mut self,
        part: impl Into<String>,
        judge: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.path.push(part.into());
        let found = judge(self);
        self.path.pop();
        found
    }

    /// Builds an incompatibility at the current path.
    pub(crate) fn incompatibility(
        &self,
        code: &'static str,
        about: impl Into<String>,
    ) -> Incompatibility {
        Incompatibility {
            code,
            path: format!("/{}", self.path.join("/")),
            detail: about.into(),
        }
    }

    /// Builds an incompatibility at `part` below the current path.
    pub(crate) fn incompatibility_at(
        &mut self,
        part: &str,
        code: &'static str,
        about: impl Into<String>,
    ) -> Incompatibility {
        self.below(part, |comparison| comparison.incompatibility(code, about))
    }
}
