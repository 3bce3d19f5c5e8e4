//! The fields of a stored record as a tree, for tools that print the internal topics.

use bytes::Bytes;

use crate::uuid::Uuid;
use crate::wire::KafkaString;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldTree {
    Null,
    Boolean(bool),
    Number(i64),
    Text(String),
    Bytes(Bytes),
    List(Vec<FieldTree>),
    /// By their names in the schema. It lacks the tagged fields that have their default.
    Struct(Vec<(&'static str, FieldTree)>),
}

pub trait ToFieldTree {
    /// With the fields that this version has.
    fn field_tree(&self, version: i16) -> FieldTree;
}

impl FieldTree {
    /// Of the fields whose flag is set.
    pub(crate) fn of_shown(
        fields: &[(bool, &'static str, &dyn ToFieldTree)],
        version: i16,
    ) -> Self {
        let shown = fields.iter().filter(|(is_shown, ..)| *is_shown);
        Self::Struct(shown.map(|(_, name, field)| (*name, field.field_tree(version))).collect())
    }
}

macro_rules! leaves {
    ($($ty:ty => $tree:expr),* $(,)?) => {$(
        impl ToFieldTree for $ty {
            fn field_tree(&self, _: i16) -> FieldTree {
                let tree: fn(&$ty) -> FieldTree = $tree;
                tree(self)
            }
        }
    )*};
}

leaves! {
    bool => |truth| FieldTree::Boolean(*truth),
    i8 => |number| FieldTree::Number((*number).into()),
    i16 => |number| FieldTree::Number((*number).into()),
    u16 => |number| FieldTree::Number((*number).into()),
    i32 => |number| FieldTree::Number((*number).into()),
    i64 => |number| FieldTree::Number(*number),
    Uuid => |id| FieldTree::Text(id.to_string()),
    KafkaString => |text| FieldTree::Text(text.to_string()),
    Bytes => |bytes| FieldTree::Bytes(bytes.clone()),
}

impl<T: ToFieldTree> ToFieldTree for Option<T> {
    fn field_tree(&self, version: i16) -> FieldTree {
        self.as_ref().map_or(FieldTree::Null, |value| value.field_tree(version))
    }
}

impl<T: ToFieldTree> ToFieldTree for Vec<T> {
    fn field_tree(&self, version: i16) -> FieldTree {
        FieldTree::List(self.iter().map(|item| item.field_tree(version)).collect())
    }
}
