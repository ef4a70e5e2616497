//! The four-letter words, and the whitelist that enables them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use thiserror::Error;

macro_rules! words {
    ($($word:ident $text:literal $meaning:literal,)*) => {
        /// A four-letter word.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Word {
            $(#[doc = $meaning] $word,)*
        }

        const WORDS: &[(Word, &str)] = &[$((Word::$word, $text),)*];
    };
}

words! {
    Ruok "ruok" "Whether the server is running.",
    Srvr "srvr" "Server statistics.",
    Stat "stat" "Server statistics and connections.",
    Mntr "mntr" "Server statistics, machine-readable.",
    Cons "cons" "Connection details.",
    Crst "crst" "Resets the connection statistics.",
    Srst "srst" "Resets the server statistics.",
    Envi "envi" "The environment.",
    Conf "conf" "The configuration.",
    Dirs "dirs" "The sizes of the data directories.",
    Dump "dump" "Sessions and their ephemeral znodes.",
    Wchs "wchs" "Watch counts.",
    Wchc "wchc" "Watches by session.",
    Wchp "wchp" "Watches by path.",
    Isro "isro" "Whether the server is read-only.",
}

impl Word {
    /// The word in the first bytes of a connection, if there is one.
    #[must_use]
    pub fn parse(bytes: [u8; 4]) -> Option<Self> {
        WORDS.iter().find(|(_, text)| text.as_bytes() == bytes).map(|&(word, _)| word)
    }
}

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        WORDS.iter().filter(|(word, _)| word == self).try_for_each(|(_, text)| f.write_str(text))
    }
}

/// The enabled four-letter words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Whitelist(BTreeSet<Word>);

/// A whitelist names an unknown word.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0:?} is not a four-letter word (write srvr,ruok,mntr or * for all)")]
pub struct UnknownWord(pub String);

impl Whitelist {
    /// All words.
    #[must_use]
    pub fn all() -> Self {
        Self(WORDS.iter().map(|&(word, _)| word).collect())
    }

    /// As in ZooKeeper, adds `isro`, with which read-only clients look for a writable server.
    #[must_use]
    pub fn with_read_only_mode() -> Self {
        Self(BTreeSet::from([Word::Srvr, Word::Isro]))
    }

    /// The response to a word that is not enabled.
    pub(in crate::server) fn refusal(&self, word: Word) -> Option<String> {
        (!self.permits(word)).then(|| format!("{word} is not executed because it is not in the whitelist.\n"))
    }

    pub(in crate::server) fn permits(&self, word: Word) -> bool {
        self.0.contains(&word)
    }
}

impl Default for Whitelist {
    /// Only `srvr`, as in ZooKeeper.
    fn default() -> Self {
        Self(BTreeSet::from([Word::Srvr]))
    }
}

impl FromStr for Whitelist {
    type Err = UnknownWord;

    /// Parses comma-separated words. `*` stands for all, and an empty string for none.
    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let mut words = BTreeSet::new();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            if name == "*" {
                return Ok(Self::all());
            }
            let word = name.as_bytes().try_into().ok().and_then(Word::parse);
            words.insert(word.ok_or_else(|| UnknownWord(name.to_owned()))?);
        }
        Ok(Self(words))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_parsed_and_displayed() {
        assert_eq!(Word::parse(*b"srvr"), Some(Word::Srvr));
        assert_eq!(Word::parse(*b"SRVR"), None);
        assert_eq!(Word::parse([0, 0, 0, 44]), None);
        assert_eq!(Word::Wchp.to_string(), "wchp");
    }

    #[test]
    fn whitelists_are_lists_of_words() {
        assert_eq!("".parse(), Ok(Whitelist(BTreeSet::new())));
        assert_eq!("ruok, mntr".parse(), Ok(Whitelist(BTreeSet::from([Word::Ruok, Word::Mntr]))));
        assert_eq!("srvr,*".parse(), Ok(Whitelist::all()));
        assert_eq!("srvr,rm".parse::<Whitelist>(), Err(UnknownWord("rm".to_owned())));
        assert!(Whitelist::default().permits(Word::Srvr) && !Whitelist::default().permits(Word::Ruok));
    }
}
