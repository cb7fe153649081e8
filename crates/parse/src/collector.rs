//! Validates the elements of a body one by one, and collects their items, or their errors.
//!
//! Invariant: after the first error no items are returned, unless invalid items are left out.

use serde::de::MapAccess;

use crate::faults::{Faults, ItemLocation};
use crate::found::Body;
use crate::options::{BodyFormat, BodySpec, Rules};
use crate::outcome::{Items, ParseError};
use crate::plain::PlainScanner;
use headcount_model::PostKind;

/// One element of the body, before it is validated.
pub(crate) enum RawItem<Fields> {
    Object(Fields),
    Other(&'static str),
}

/// An element that was read by the parser `P`.
pub(crate) type Raw<'a, P> = RawItem<<P as ElementParser>::Fields<'a>>;

/// A kind of body element, such as item, event or reading: parses its fields, and collects the
/// valid elements.
pub(crate) trait ElementParser {
    /// The fields of an element, before they are validated.
    type Fields<'a>;

    /// Describes a valid element, for the error about an element that is not an object.
    const EXPECTED: &'static str;

    /// Reads the fields of an object. For `UNPAIRED`, see [`crate::seeds::ItemSeed`].
    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        object: A,
    ) -> Result<Self::Fields<'de>, A::Error>;

    /// Reads the fields of an object as `read` does, if it is [plain](crate::plain).
    fn read_plain<'a>(&self, _: &mut PlainScanner<'a>) -> Option<Self::Fields<'a>> {
        None
    }

    /// Keeps the element, or adds at least one error; never both.
    fn take(&mut self, fields: &Self::Fields<'_>, place: ItemLocation, faults: &mut Faults<'_>);

    /// The tenant that an element names, valid or not.
    fn tenant<'f>(&'f self, fields: &'f Self::Fields<'_>) -> Option<&'f str>;

    /// The paths of the fields that every element must have.
    fn required(&self) -> Vec<&str> {
        vec!["id", "tenant"]
    }

    /// Whether the parser's own size limit is reached, even if the item limit is not.
    fn is_full(&self) -> bool {
        false
    }

    /// Records the warnings that depend on the whole body.
    fn end(&self, _: &mut Faults<'_>) {}

    /// Discards the collected elements.
    fn clear(&mut self);

    /// Returns the collected elements, without their number and errors.
    fn into_items(self) -> Items;
}

/// Collects valid items, and errors.
pub(crate) struct Collector<'r, P> {
    items_max: usize,
    /// The number of items read, valid or not.
    read: usize,
    has_too_many: bool,
    parser: P,
    faults: Faults<'r>,
}

impl<'r, P: ElementParser> Collector<'r, P> {
    #[inline]
    pub(crate) fn new(parser: P, spec: &BodySpec, rules: Rules<'r>) -> Self {
        let mut faults = Faults::new(rules);
        faults.names = spec.names.clone();
        faults.voids_readings = spec.kind == PostKind::ReadingVoids;
        Self {
            items_max: spec.items_max,
            read: 0,
            has_too_many: false,
            parser,
            faults,
        }
    }

    pub(crate) fn parser(&self) -> &P {
        &self.parser
    }

    /// Discards everything collected, to read the same body in another way.
    pub(crate) fn start_again(&mut self) {
        self.read = 0;
        self.has_too_many = false;
        self.parser.clear();
        self.faults.clear();
    }

    /// Whether reading must stop: the body is rejected, whatever follows.
    pub(crate) fn is_stopped(&self) -> bool {
        self.has_too_many || self.faults.lack_room()
    }

    /// Whether invalid items are left out.
    pub(crate) fn leaves_out(&self) -> bool {
        self.faults.leave_out()
    }

    /// Adds the item with this index. `position` is its place in the array, if the body is one.
    pub(crate) fn take(&mut self, index: usize, position: Option<usize>, item: &Raw<'_, P>) {
        if !self.has_room() {
            return;
        }
        let place = ItemLocation { index, position };
        match item {
            RawItem::Other(found) => {
                let detail = format!("must be {}, not {found}", P::EXPECTED);
                self.faults.of_item(place, detail);
            }
            RawItem::Object(fields) => {
                self.parser.take(fields, place, &mut self.faults);
                self.faults.end_item(place, || self.parser.tenant(fields));
            }
        }
    }

    /// Adds the error of an element with this index that is not valid JSON.
    pub(crate) fn take_broken(&mut self, index: usize, detail: String) {
        if self.has_room() {
            self.faults.of_item(ItemLocation::alone(index), detail);
        }
    }

    fn has_room(&mut self) -> bool {
        if self.read >= self.items_max || self.parser.is_full() {
            self.has_too_many = true;
            return false;
        }
        self.read += 1;
        true
    }

    /// Adds to the errors of missing fields what the body `text`, which has been read, has instead.
    pub(crate) fn explain(&mut self, format: BodyFormat, text: &[u8]) {
        if self.faults.has_errors() && !self.has_too_many {
            let required = &self.parser.required();
            let body = Body {
                format,
                text,
                required,
            };
            self.faults
                .extend_errors(|errors, has_room| body.explain(errors, has_room));
        }
    }

    pub(crate) fn finish(mut self) -> Result<Items, ParseError> {
        if self.has_too_many {
            return Err(ParseError::TooMany(self.read));
        }
        self.parser.end(&mut self.faults);
        let (invalid_items, left_out) = self.faults.finish(self.read)?;
        Ok(Items {
            count: self.read - invalid_items,
            left_out,
            ..self.parser.into_items()
        })
    }
}
