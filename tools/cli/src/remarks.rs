//! Puts the servers' refusals into plain words. Many remarks reproduce Apache's text, which clients may match, so the
//! servers cannot change them.

/// Each part of an error, and what replaces it.
const PLAIN: &[(&str, &str)] = &[
    ("NO_PERMISSION: The user is existed", "this user exists already; change it with updateUser"),
    ("NO_PERMISSION: The user is not exist", "this user does not exist; see listUser"),
    ("NO_PERMISSION: The acl is not exist", "the user has no such policy entry"),
    ("NO_PERMISSION: The subject of ", ""),
    (" is not exist", " does not exist"),
    ("value is not in set: ", "an attribute's value must be one of "),
    ("value is not in range(", "an attribute's value is outside its range ("),
    ("boolean attribute format is wrong", "an attribute must be true or false"),
    ("add/alter attribute format is wrong", "this is no change of an attribute"),
    ("delete attribute format is wrong", "this is no change of an attribute"),
    ("key duplication", "this attribute is given twice"),
    ("attempt to update an unchangeable attribute. key", "only the creation of a topic can set this attribute"),
    ("attempt to delete a nonexistent key", "this attribute is not set, so it cannot be removed"),
    ("only add attribute is supported while creating topic. key", "a new topic or group has no attribute to remove"),
    // Servers use these codes for any kind of refusal, so only the remark says something.
    (": SYSTEM_ERROR: ", ": "),
    (": INVALID_PARAMETER: ", ": "),
];

pub(crate) fn in_plain_words(error: &str) -> String {
    PLAIN.iter().fold(error.to_owned(), |text, (remark, plain)| text.replace(remark, plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_stays_only_where_it_explains_the_refusal() {
        for (error, plain) in [
            ("b:1: NO_PERMISSION: The subject of User:u is not exist.", "b:1: User:u does not exist."),
            ("b:1: SYSTEM_ERROR: key duplication: max.age", "b:1: this attribute is given twice: max.age"),
            ("b:1: NO_PERMISSION: the request is not signed", "b:1: NO_PERMISSION: the request is not signed"),
        ] {
            assert_eq!(in_plain_words(error), plain);
        }
    }
}
