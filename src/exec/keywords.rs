//! PostgreSQL's keywords, and which words `sqlparser` may see as keywords.
//!
//! `sqlparser` knows the keywords of a dozen databases and acts on many of them in every dialect. A word that is not listed here
//! reaches it as a plain name, so other databases' clauses are syntax errors and their keywords are free for use as names.

use sqlparser::{keywords::Keyword, tokenizer::Token};
use std::sync::LazyLock;

/// Where a word may be a name without quotes. After a period and after the AS of an output column, every word may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    Unreserved,
    /// Any name but that of a function or type.
    ColumnName,
    /// Only the name of a function or type.
    FunctionName,
    Reserved,
}

const RESERVED: &str = "all analyse analyze and any array as asc asymmetric both case cast check collate column constraint \
    create current_catalog current_date current_role current_time current_timestamp current_user default deferrable desc \
    distinct do else end except false fetch for foreign from grant group having in initially intersect into lateral leading \
    limit localtime localtimestamp not null offset on only or order placing primary references returning select \
    session_user some symmetric table then to trailing true union unique user using variadic when where window with";

const FUNCTION_NAMES: &str = "authorization binary collation concurrently cross current_schema freeze full ilike inner is \
    isnull join left like natural notnull outer overlaps right similar tablesample verbose";

const COLUMN_NAMES: &str = "between bigint bit boolean char character coalesce dec decimal exists extract float greatest \
    grouping inout int integer interval least national nchar none normalize nullif numeric out overlay position precision \
    real row setof smallint substring time timestamp treat trim values varchar xmlattributes xmlconcat xmlelement xmlexists \
    xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable";

/// The unreserved words of the statements that `sqlparser` parses for us.
const CLAUSE_WORDS: &str = "action add alter always bernoulli bloom brin btree by cascade chain commit conflict continue \
    cube current data database day deferred delete disable drop enable exclude filter first following force gin gist \
    global groups hash hour identity if immediate include index inherit inherits insert key last level local locked \
    logged match materialized minute month next no nothing nowait nulls of operator ordinality over owner partial partition \
    preceding preserve range recursive release rename repeatable replica restart restrict role rollback rollup rows rule \
    savepoint schema second security sequence set sets share simple skip spgist system tablespace temp temporary ties \
    transaction trigger truncate type unbounded unlogged unnest update valid validate varying view within without work year \
    zone";

/// Types that the binder knows by `sqlparser`'s name for them, distdb's own aliases included.
const TYPE_WORDS: &str = "bigdecimal bignumeric blob bool bytea bytes clob date datetime double float4 float8 int2 int4 \
    int8 json jsonb longtext mediumint mediumtext nvarchar regclass string text timestamp_ntz timestamptz timetz tinyint \
    tinytext uuid varbinary varbit";

/// Words that name an output column only after AS.
const LABELS_AFTER_AS: &str = "array as char character create day except fetch filter for from grant group having hour \
    intersect into isnull limit minute month notnull offset on order over overlaps precision returning second to union \
    varying where window with within without year";

struct Entry {
    word: &'static str,
    category: Category,
    keyword: Keyword,
    needs_as: bool,
}

/// Sorted by word.
static ENTRIES: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let lists = [
        (RESERVED, Category::Reserved),
        (FUNCTION_NAMES, Category::FunctionName),
        (COLUMN_NAMES, Category::ColumnName),
        (CLAUSE_WORDS, Category::Unreserved),
        (TYPE_WORDS, Category::Unreserved),
    ];
    let mut entries = Vec::new();
    for (words, category) in lists {
        entries.extend(words.split_whitespace().map(|word| {
            let keyword = match Token::make_keyword(word) {
                Token::Word(word) => word.keyword,
                _ => Keyword::NoKeyword,
            };
            Entry { word, category, keyword, needs_as: LABELS_AFTER_AS.split_whitespace().any(|label| label == word) }
        }));
    }
    entries.sort_unstable_by_key(|entry| entry.word);
    entries
});

fn entry(word: &str) -> Option<&'static Entry> {
    ENTRIES.binary_search_by_key(&word, |entry| entry.word).ok().and_then(|index| ENTRIES.get(index))
}

/// Every keyword with its category, and whether it names an output column only after AS.
pub fn all() -> impl Iterator<Item = (&'static str, Category, bool)> {
    ENTRIES.iter().map(|entry| (entry.word, entry.category, entry.needs_as))
}

/// The category of a word in lower case.
pub fn category(word: &str) -> Category {
    entry(word).map_or(Category::Unreserved, |entry| entry.category)
}

/// Whether a word may name a table, a column or an alias of a table.
pub fn is_name(word: &str) -> bool {
    matches!(category(word), Category::Unreserved | Category::ColumnName)
}

/// Whether a word may name an output column without AS.
pub fn is_bare_label(word: &str) -> bool {
    entry(word).is_none_or(|entry| !entry.needs_as)
}

/// What `sqlparser` is to take a word for.
pub fn keyword(word: &str) -> Keyword {
    entry(word).map_or(Keyword::NoKeyword, |entry| entry.keyword)
}
