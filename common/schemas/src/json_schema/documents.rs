//! Finds what a `$ref` points to, among a JSON Schema and its imports.

use std::collections::HashMap;
use std::rc::Rc;

use super::draft_of;
use crate::errors::{SchemaError, check_name_size};
use crate::json::Json;

/// A value in one of the documents.
#[derive(Clone)]
pub(super) struct Place<'a> {
    pub(super) json: &'a Json,
    /// The URI that references here are relative to.
    base: Rc<str>,
    pub(super) draft: u32,
}

impl<'a> Place<'a> {
    /// A value within this one.
    pub(super) fn child(&self, json: &'a Json) -> Place<'a> {
        let place = Place { json, ..self.clone() };
        match place.id().map(|id| split_fragment(id).0).filter(|uri| !uri.is_empty()) {
            Some(uri) => Place { base: join(&self.base, uri).into(), ..place },
            None => place,
        }
    }

    fn id(&self) -> Option<&'a str> {
        self.json.get(if self.draft == 4 { "id" } else { "$id" })?.as_str()
    }
}

#[derive(Default)]
pub(super) struct Documents<'a> {
    /// By URI, with a fragment for anchors.
    places: HashMap<String, Place<'a>>,
    /// The members of the objects that pointers have passed through, by their addresses.
    members: HashMap<*const Json, HashMap<&'a str, &'a Json>>,
    /// About the number of keys that [`Documents::resolve`] has looked at.
    work: usize,
}

impl<'a> Documents<'a> {
    /// Makes a document known by its name and by the ids in it. The first to claim a URI keeps it.
    pub(super) fn add(&mut self, name: &str, json: &'a Json) -> Result<Place<'a>, SchemaError> {
        let name = split_fragment(name).0;
        let root = Place { json, base: join("", name).into(), draft: draft_of(json) }.child(json);
        for uri in [name.to_owned(), join("", name)] {
            self.places.entry(uri).or_insert_with(|| root.clone());
        }
        self.index(&root)?;
        Ok(root)
    }

    fn index(&mut self, place: &Place<'a>) -> Result<(), SchemaError> {
        check_name_size(&place.base)?;
        let (uri, fragment) = split_fragment(place.id().unwrap_or_default());
        if !uri.is_empty() {
            self.places.entry(place.base.to_string()).or_insert_with(|| place.clone());
        }
        let anchor = |key| place.json.get(key).and_then(Json::as_str).unwrap_or_default();
        for name in [fragment, anchor("$anchor"), anchor("$dynamicAnchor")] {
            if !name.is_empty() {
                self.places
                    .entry(format!("{}#{name}", place.base))
                    .or_insert_with(|| place.clone());
            }
        }
        let items = place.json.as_array().unwrap_or_default().iter();
        let members = place.json.as_object().unwrap_or_default().iter().map(|(_, value)| value);
        items.chain(members).try_for_each(|json| self.index(&place.child(json)))
    }

    pub(super) fn resolve(&mut self, from: &Place<'a>, reference: &str) -> Option<Place<'a>> {
        let (uri, fragment) = split_fragment(reference);
        // The name of an import is the reference as it is written, even if an `$id` is in force.
        let as_written = self.places.get(uri).filter(|_| !uri.is_empty());
        let mut place = self.places.get(&join(&from.base, uri)).or(as_written)?.clone();
        let fragment = percent_decoded(fragment);
        let Some(pointer) = fragment.strip_prefix('/') else {
            let anchored = || self.places.get(&format!("{}#{fragment}", place.base)).cloned();
            return if fragment.is_empty() { Some(place) } else { anchored() };
        };
        for step in pointer.split('/').map(|step| step.replace("~1", "/").replace("~0", "~")) {
            let json = match place.json {
                Json::Array(items) => items.get(step.parse::<usize>().ok()?)?,
                Json::Object(entries) => (self.members.entry(place.json))
                    .or_insert_with(|| entries.iter().map(|(k, v)| (k.as_str(), v)).collect())
                    .get(step.as_str())?,
                _ => return None,
            };
            self.work += json.as_object().map_or(0, <[_]>::len);
            place = place.child(json);
        }
        Some(place)
    }

    /// In the steps of [`STEPS_MAX`](crate::limits::STEPS_MAX).
    pub(super) fn steps(&self) -> usize {
        self.work / 64
    }
}

/// Whether a reference is to the schema of JSON Schema itself, which needs no import.
pub(super) fn is_meta_schema(reference: &str) -> bool {
    reference.split('/').nth(2) == Some("json-schema.org")
}

fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a URI without a fragment against a base, which may itself be relative.
fn join(base: &str, uri: &str) -> String {
    if uri.is_empty() {
        return base.to_owned();
    }
    if uri.split('/').next().is_some_and(|first| first.contains(':')) {
        return uri.to_owned();
    }
    let host_start = base.find("://").map_or(0, |at| at + 3);
    let host_length = base[host_start..].find('/').unwrap_or(base.len() - host_start);
    let (origin, path) = base.split_at(if host_start == 0 { 0 } else { host_start + host_length });
    let folder = path.rsplit_once('/').filter(|_| !uri.starts_with('/')).map_or("", |(f, _)| f);
    let mut steps = Vec::new();
    for step in folder.split('/').chain(uri.split('/')) {
        match step {
            "" | "." => {}
            ".." => drop(steps.pop()),
            _ => steps.push(step),
        }
    }
    let slash = if origin.is_empty() { "" } else { "/" };
    let end = if uri.ends_with('/') && !steps.is_empty() { "/" } else { "" };
    format!("{origin}{slash}{}{end}", steps.join("/"))
}

fn percent_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}
