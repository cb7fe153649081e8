//! Maps each wanted value (id, tenant, time and so on) to its source: one column of a table,
//! several columns, or a partition column in the file's path.
//!
//! Invariant: a name such as `a,b` resolves first to a column with that whole name, then to a path
//! column, and only then to the columns `a` and `b`.

use crate::names::{NamePosition, find, parts};
use crate::options::ColumnRole;
use crate::rows::RowValidator;

/// The source of a value, or of one part of a composite value.
#[derive(Debug, Clone)]
pub(crate) enum CellSource {
    /// The index in [`ColumnMap::cells`].
    Cell(usize),
    /// The name of a partition column in the file's path.
    Path(String),
}

/// Where a table has the wanted values.
#[derive(Debug, Clone, Default)]
pub(crate) struct ColumnMap {
    /// The sources of each value.
    pub values: Vec<Vec<CellSource>>,
    /// The columns that are read.
    pub cells: Vec<usize>,
    /// For each of `cells`, the name given in the flags.
    pub names: Vec<String>,
    /// For each of `cells`, what the column is read for.
    pub roles: Vec<ColumnRole>,
    /// Whether some value does not come from exactly one cell.
    pub is_assembled: bool,
}

/// The names of the columns that make up the wanted value `index`. `has` returns whether the file
/// has a column.
pub(crate) fn names_of<'a>(
    index: usize,
    has: impl Fn(&str) -> bool,
    rows: &RowValidator<'a>,
) -> Vec<&'a str> {
    let wanted = rows.wanted[index];
    let is_single = !matches!(rows.options.role(index), ColumnRole::Id | ColumnRole::Time);
    if index == 0 && rows.options.has_id_from_row() {
        Vec::new()
    } else if is_single || !wanted.contains(',') || has(wanted) || rows.path.has(wanted) {
        vec![wanted]
    } else {
        parts(wanted).collect()
    }
}

/// Whether `names` and the path columns together supply the wanted value `index`.
pub(crate) fn is_among<'n>(
    names: impl Iterator<Item = &'n [u8]> + Clone,
    index: usize,
    rows: &RowValidator<'_>,
) -> bool {
    let has = |name: &str| find(names.clone(), name) != NamePosition::Nowhere;
    let mut needed = names_of(index, has, rows).into_iter();
    needed.all(|name| has(name) || rows.path.has(name))
}

impl ColumnMap {
    /// The columns that are read for `role`.
    pub(crate) fn cells_of(&self, role: ColumnRole) -> impl Iterator<Item = usize> {
        let cells = self.cells.iter().zip(&self.roles);
        cells.filter_map(move |(&at, &of)| (of == role).then_some(at))
    }

    /// Locates the wanted columns with `find`, or returns the name that it does not find.
    pub(crate) fn by<'a>(
        find: impl Fn(&str) -> NamePosition,
        rows: &RowValidator<'a>,
    ) -> Result<Self, (&'a str, NamePosition)> {
        let mut map = Self::default();
        for index in 0..rows.wanted.len() {
            let mut value = Vec::new();
            for name in names_of(index, |name| find(name) != NamePosition::Nowhere, rows) {
                value.push(match find(name) {
                    NamePosition::At(column) => {
                        map.cells.push(column);
                        map.names.push(name.to_owned());
                        map.roles.push(rows.options.role(index));
                        CellSource::Cell(map.cells.len() - 1)
                    }
                    NamePosition::Nowhere if rows.path.has(name) => {
                        CellSource::Path(name.to_owned())
                    }
                    found => return Err((name, found)),
                });
            }
            map.is_assembled |= !matches!(value[..], [CellSource::Cell(_)]);
            map.values.push(value);
        }
        Ok(map)
    }

    /// For each value, what the file calls its columns.
    pub(crate) fn labels(&self, name_of: impl Fn(usize) -> String) -> Vec<String> {
        let label = |place: &CellSource| match place {
            CellSource::Cell(index) => name_of(self.cells[*index]),
            CellSource::Path(name) => format!("{name}=…/"),
        };
        let labels = |value: &Vec<CellSource>| Vec::from_iter(value.iter().map(label)).join(",");
        self.values.iter().map(labels).collect()
    }
}
