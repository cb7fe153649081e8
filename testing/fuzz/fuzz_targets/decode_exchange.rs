//! Decodes arbitrary bytes as a message from another node: decoding never panics, and a decoded
//! message is unchanged after it is encoded and decoded again.

#![cfg_attr(not(test), no_main)]

use headcount_model::{Growth, MeterAnswer};
use headcount_rpc::messages::{
    BackupDone, BackupRequest, CountsAnswers, CountsGroup, ForwardedSpend, GroupedQuery, LossPlan,
    LossReceipt, LossRequest, Message, NodeCountsGroup, QueryOutcome, ReadGroup, Request,
    SecretFile, SpendAnswer,
};
use headcount_rpc::{
    Answer, Contains, ContainsQuery, Counts, CountsQuery, ListQuery, Listing, MeterQuery,
    ScannedUsage, Status, UsageQuery,
};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(bytes: &[u8]) {
    check::<CountsGroup>(bytes);
    check::<NodeCountsGroup>(bytes);
    check::<CountsAnswers>(bytes);
    check::<Request<ContainsQuery>>(bytes);
    check::<Answer<Contains>>(bytes);
    check::<Request<ListQuery>>(bytes);
    check::<Answer<Listing>>(bytes);
    check::<Request<UsageQuery>>(bytes);
    check::<Answer<ScannedUsage>>(bytes);
    check::<ReadGroup>(bytes);
    check::<GroupedQuery<'_, CountsQuery>>(bytes);
    check::<QueryOutcome<Counts>>(bytes);
    check::<GroupedQuery<'_, ListQuery>>(bytes);
    check::<QueryOutcome<Listing>>(bytes);
    check::<GroupedQuery<'_, MeterQuery>>(bytes);
    check::<QueryOutcome<MeterAnswer>>(bytes);
    check::<Status>(bytes);
    check::<Growth>(bytes);
    check::<SecretFile>(bytes);
    check::<BackupRequest>(bytes);
    check::<BackupDone>(bytes);
    check::<LossPlan>(bytes);
    check::<LossRequest>(bytes);
    check::<LossReceipt>(bytes);
    check::<ForwardedSpend>(bytes);
    check::<SpendAnswer>(bytes);
}

fn check<M: Message>(bytes: &[u8]) {
    let Ok(message) = M::decode(bytes) else {
        return;
    };
    let written = message.encode();
    let again = M::decode(&written).expect("what was written can be read");
    assert_eq!(again.encode(), written, "two forms of one message");
}
