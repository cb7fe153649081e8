//! A page: the group names of some readings of one post, in one buffer, with what is known about
//! each name from writing it.
//!
//! Invariant: a [`PagedName`] answers what parsing its text would answer.
//!
//! A post's readings pass a dozen loops on two threads. With an allocation for each name, and a
//! search for its parts in each loop, cache misses and the allocator took a third of that time.

use std::sync::Arc;

use crate::reading::draft::VersionLayout;
use crate::{ItemHash, VersionParts};

/// A page is full at this many bytes of text. The allocator maps and unmaps much larger blocks.
const PAGE_BYTES: usize = 31 << 10;
/// The room of the first page, which is all that a single reading needs, and the room of a later
/// page beyond [`PAGE_BYTES`], for the name that fills it.
const NAME_BYTES: usize = 1_000;

/// Where the parts of a name are. Its tenant, version and id each follow one byte of framing.
#[derive(Clone, Copy)]
pub(super) struct NameLayout {
    /// The offset of the name in its page.
    pub(super) start: u16,
    pub(super) bytes: u16,
    /// The offset of the version in the name.
    pub(super) version_start: u16,
    pub(super) version: VersionLayout,
    /// The hash of the id.
    pub(super) hash: ItemHash,
}

impl NameLayout {
    /// The length of the name without its id.
    #[inline]
    pub(super) fn version_end(&self) -> usize {
        usize::from(self.version_start + self.version.end)
    }
}

pub(super) struct Page {
    pub(super) text: String,
    pub(super) layouts: Vec<NameLayout>,
}

impl Page {
    #[inline]
    fn name(&self, layout: &NameLayout) -> &str {
        &self.text[layout.start.into()..][..layout.bytes.into()]
    }
}

/// Pages that names are appended to.
#[derive(Default)]
pub(super) struct Pages(Vec<Page>);

impl Pages {
    /// The page for the next name.
    #[inline]
    pub(super) fn open(&mut self) -> &mut Page {
        let last = self.0.last();
        if last.is_none_or(|page| page.text.len() >= PAGE_BYTES) {
            let (bytes, names) = last.map_or((0, 1), |full| (PAGE_BYTES, full.layouts.len()));
            self.0.push(Page {
                text: String::with_capacity(bytes + NAME_BYTES),
                layouts: Vec::with_capacity(names + names / 16),
            });
        }
        let last = self.0.len() - 1;
        &mut self.0[last]
    }

    /// Appends a copy of a name of another page.
    #[inline]
    pub(super) fn copy(&mut self, name: &str, layout: &NameLayout) {
        let page = self.open();
        let start = page.text.len() as u16;
        page.text.push_str(name);
        page.layouts.push(NameLayout { start, ..*layout });
    }

    /// The names, in their order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &NameLayout)> {
        (self.0.iter()).flat_map(|page| page.layouts.iter().map(|it| (page.name(it), it)))
    }

    pub(super) fn set_hashes(&mut self, hashes: &[ItemHash]) {
        let layouts = self.0.iter_mut().flat_map(|page| &mut page.layouts);
        (layouts.zip(hashes)).for_each(|(layout, hash)| layout.hash = *hash);
    }

    /// The names, in their order.
    pub(super) fn into_names(self) -> impl Iterator<Item = PagedName> {
        self.0.into_iter().flat_map(|mut page| {
            page.text.shrink_to_fit();
            page.layouts.shrink_to_fit();
            let page = Arc::new(page);
            (0..page.layouts.len()).map(move |index| PagedName {
                index: index as u16,
                start: page.layouts[index].start,
                bytes: page.layouts[index].bytes,
                version_start: page.layouts[index].version_start,
                page: Arc::clone(&page),
            })
        })
    }
}

/// The name of a reading with its id. Keeps its whole page in memory.
#[derive(Clone)]
pub(super) struct PagedName {
    page: Arc<Page>,
    index: u16,
    // Copies from the layout, which spare most loops its cache line.
    start: u16,
    pub(super) bytes: u16,
    version_start: u16,
}

impl PagedName {
    #[inline]
    pub(super) fn layout(&self) -> &NameLayout {
        &self.page.layouts[usize::from(self.index)]
    }

    // Out of line, so that the code for the names of items stays small.
    #[inline(never)]
    pub(super) fn as_str(&self) -> &str {
        &self.page.text[self.start.into()..][..self.bytes.into()]
    }

    #[inline(never)]
    pub(super) fn tenant(&self) -> &str {
        let start = usize::from(self.start);
        &self.page.text[start + 1..start + usize::from(self.version_start) - 1]
    }

    /// Reads a byte of each cache line of the name and of its layout, and returns their sum.
    #[inline]
    pub(super) fn touch(&self) -> usize {
        const LINE_BYTES: usize = 64;
        let name = &self.page.text.as_bytes()[self.start.into()..][..self.bytes.into()];
        let bytes = name.iter().step_by(LINE_BYTES).chain(name.last());
        let layout = self.layout();
        bytes.fold(layout.version_end(), |sum, byte| sum + usize::from(*byte))
    }

    /// The texts of the version and of the id.
    #[inline]
    pub(super) fn texts(&self) -> (&str, &str) {
        let name = self.as_str();
        let end = self.layout().version_end();
        (&name[self.version_start.into()..end], &name[end + 1..])
    }

    #[inline]
    pub(super) fn parts(&self) -> VersionParts<'_> {
        self.layout().version.parts(self.texts().0)
    }
}
