//! What the log relies on when something happens to a broker: short schedules, each with the
//! answers of RabbitMQ.
//!
//! Invariant: as for `broker.rs`, RabbitMQ 3.10, RabbitMQ 4 and the model of the simulator give the
//! same answers. Only orphaned queues need RabbitMQ 4.2 or later.

use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use lapin::options::{BasicAckOptions, BasicQosOptions, QueueDeclareOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::types::FieldTable;
use lapin::{Connection, Result};

use crate::broker::{
    bind, code, confirming, consume, declare_exchange, declare_exclusive, declare_queue, get,
    get_no_ack, next, publish, purge_queue, refusal, take_over, that_differ,
};

/// How long a confirm is awaited that must not come.
const HELD_UP: Duration = Duration::from_secs(1);
/// Time in which a leader that stays confirms, once it has a majority again.
const CONFIRM_MAX: Duration = Duration::from_secs(30);
/// How often a schedule runs that an election can spoil.
const RUNS_MAX: usize = 10;

/// The machine of a broker, and its operator.
pub trait Host {
    async fn connect_to(&self, node: usize) -> Result<Connection>;
    async fn connect(&self) -> Result<Connection> {
        self.connect_to(0).await
    }
    /// Kills one node of three, or starts that node again.
    fn set_running(&self, node: usize, is_running: bool);
    /// Kills the broker and starts it again.
    fn restart(&self);
    /// Raises or ends an alarm: the broker runs out of memory.
    fn set_alarm(&self, is_on: bool);
    /// Drops the ready messages of a queue.
    fn purge(&self, queue: &str);
    /// Replaces everything by what exported definitions restore.
    fn restore_definitions(&self);
    /// Ends all nodes but the one that clients use, or starts them again.
    fn set_majority(&self, has_majority: bool);
}

/// Runs the schedules of quorum queues whose other members are down. Returns a line for each that
/// has other answers than RabbitMQ.
pub async fn differences_without_majority(host: &impl Host) -> Result<Vec<String>> {
    let mut run = 0;
    let answers = loop {
        run += 1;
        if let Some(answers) = majority(host, &format!("schedule.members{run}")).await? {
            break answers;
        }
    };
    Ok(that_differ([
        (
            "without a majority a queue accepts everything, and does nothing before it has one",
            answers,
            "2, held up, held up, held up, routed, 3, 2 again, 3 again",
        ),
        (
            "without a majority a get and a purge have no answer, and may take effect later",
            late_removals(host).await?,
            "held up, held up, 2 with 0 left, none",
        ),
    ]))
}

/// Runs the schedule of an exclusive queue whose node is down. Returns a line if the answers differ
/// from RabbitMQ's.
pub async fn differences_with_orphans(host: &impl Host) -> Result<Vec<String>> {
    let queue = "schedule.orphan";
    let owner = host.connect_to(1).await?;
    let other = host.connect().await?;
    declare_exclusive(&owner, queue).await?;
    host.set_running(1, false);
    let mut all = vec![code(declare_exclusive(&other, queue).await)];
    all.push(take_over(&other, queue, "quorum").await?);
    host.set_running(1, true);
    let freed = tokio::time::timeout(CONFIRM_MAX, async {
        while declare_exclusive(&other, queue).await.is_err() {
            tokio::time::sleep(HELD_UP).await;
        }
    });
    all.push(freed.await.map_or("locked", |()| "free").to_owned());
    Ok(that_differ([(
        "a lost node's exclusive queue stays locked until the node returns",
        all.join(", "),
        "405, 405, 405, 405, 405, free",
    )]))
}

/// Runs all schedules with queues of one type. Returns a line for each that has other answers than
/// RabbitMQ.
pub async fn differences(host: &impl Host, queue_type: &str) -> Result<Vec<String>> {
    let schedules = [
        (
            "a restart keeps messages, and ends what belongs to a connection",
            restart(host, queue_type).await?,
            "routed, routed, 1, 404 NOT_FOUND - no queue, 1 again, 2 again",
        ),
        (
            "an alarm holds up publishers only",
            alarm(host, queue_type).await?,
            "routed, held up, 1, routed, 2",
        ),
        (
            "a purge drops what no consumer holds",
            purge(host, queue_type).await?,
            "1, 1 again, 3",
        ),
        (
            "definitions restore queues with their bindings, and no message",
            definitions(host, queue_type).await?,
            "routed, none, routed, 2",
        ),
    ];
    Ok(that_differ(schedules))
}

async fn restart(host: &impl Host, queue_type: &str) -> Result<String> {
    let one = host.connect().await?;
    let other = host.connect().await?;
    let publisher = confirming(&one).await?;
    let channel = other.create_channel().await?;
    declare_queue(&publisher, "schedule.kept", queue_type, true).await?;
    let options = QueueDeclareOptions::exclusive();
    let lock = publisher.queue_declare("schedule.lock".into(), options, FieldTable::default());
    lock.await?;
    let mut all = Vec::new();
    for message in ["1", "2"] {
        all.push(publish(&publisher, "", "schedule.kept", message).await);
    }
    let mut consumer = consume(&channel, "schedule.kept").await?;
    all.push(next(&mut consumer, false).await);
    host.restart();
    let one = host.connect().await?;
    let channel = one.create_channel().await?;
    let passive = QueueDeclareOptions::default().passive();
    let lock = channel.queue_declare("schedule.lock".into(), passive, FieldTable::default());
    all.push(refusal(lock.await.map(drop)));
    let channel = one.create_channel().await?;
    let mut consumer = consume(&channel, "schedule.kept").await?;
    for _ in 0..2 {
        all.push(next(&mut consumer, true).await);
    }
    Ok(all.join(", "))
}

async fn alarm(host: &impl Host, queue_type: &str) -> Result<String> {
    let one = host.connect().await?;
    let other = host.connect().await?;
    let publisher = confirming(&one).await?;
    let channel = other.create_channel().await?;
    declare_queue(&publisher, "schedule.alarm", queue_type, false).await?;
    let mut all = vec![publish(&publisher, "", "schedule.alarm", "1").await];
    host.set_alarm(true);
    let mut published = pin!(publish(&publisher, "", "schedule.alarm", "2"));
    let early = tokio::time::timeout(HELD_UP, &mut published).await;
    all.push(early.unwrap_or_else(|_| "held up".to_owned()));
    all.push(get(&channel, "schedule.alarm").await?);
    host.set_alarm(false);
    all.push(published.await);
    all.push(get(&channel, "schedule.alarm").await?);
    Ok(all.join(", "))
}

async fn purge(host: &impl Host, queue_type: &str) -> Result<String> {
    let one = host.connect().await?;
    let other = host.connect().await?;
    let publisher = confirming(&one).await?;
    let channel = other.create_channel().await?;
    declare_queue(&publisher, "schedule.purged", queue_type, false).await?;
    for message in ["1", "2"] {
        publish(&publisher, "", "schedule.purged", message).await;
    }
    let mut all = vec![get(&channel, "schedule.purged").await?];
    host.purge("schedule.purged");
    channel.close(REPLY_SUCCESS, "OK".into()).await?;
    let channel = other.create_channel().await?;
    let mut consumer = consume(&channel, "schedule.purged").await?;
    // The queue hears of the close after the client does, so a new message could overtake this one.
    all.push(next(&mut consumer, true).await);
    publish(&publisher, "", "schedule.purged", "3").await;
    all.push(next(&mut consumer, true).await);
    Ok(all.join(", "))
}

async fn definitions(host: &impl Host, queue_type: &str) -> Result<String> {
    let connection = host.connect().await?;
    let channel = confirming(&connection).await?;
    declare_exchange(&channel, "schedule.defined").await?;
    declare_queue(&channel, "schedule.restored", queue_type, false).await?;
    bind(&channel, "schedule.restored", "schedule.defined").await?;
    let mut all = vec![publish(&channel, "schedule.defined", "", "1").await];
    host.restore_definitions();
    let connection = host.connect().await?;
    let channel = confirming(&connection).await?;
    all.push(get(&channel, "schedule.restored").await?);
    all.push(publish(&channel, "schedule.defined", "", "2").await);
    all.push(get(&channel, "schedule.restored").await?);
    Ok(all.join(", "))
}

/// A new leader discards the commands that its predecessor could not commit, so the schedule is
/// repeated until both removals survive.
async fn late_removals(host: &impl Host) -> Result<String> {
    let mut all = Vec::new();
    for run in 0..RUNS_MAX {
        let queues = ["got", "purged"].map(|name| format!("schedule.late{run}.{name}"));
        let one = host.connect().await?;
        let other = host.connect().await?;
        let publisher = confirming(&one).await?;
        for queue in &queues {
            declare_queue(&publisher, queue, "quorum", false).await?;
            publish(&publisher, "", queue, "1").await;
            publish(&publisher, "", queue, "2").await;
        }
        let first = other.create_channel().await?;
        let second = other.create_channel().await?;
        host.set_majority(false);
        all.clear();
        for early in [
            tokio::time::timeout(HELD_UP, get_no_ack(&first, &queues[0])).await,
            tokio::time::timeout(HELD_UP, purge_queue(&second, &queues[1])).await,
        ] {
            all.push(early.unwrap_or_else(|_| Ok("held up".to_owned()))?);
        }
        host.set_majority(true);
        for queue in &queues {
            all.push(get_no_ack(&publisher, queue).await?);
        }
        if all.iter().all(|answer| answer != "1 with 1 left") {
            break;
        }
    }
    Ok(all.join(", "))
}

/// Returns `None` if the nodes that came back elected another leader. RabbitMQ 3.10 then never
/// confirms what was published before, and the schedule is about a leader that stays.
async fn majority(host: &impl Host, queue: &str) -> Result<Option<String>> {
    let asleep = format!("{queue}.asleep");
    let one = host.connect().await?;
    let other = host.connect().await?;
    let publisher = confirming(&one).await?;
    let channel = other.create_channel().await?;
    declare_queue(&publisher, queue, "quorum", true).await?;
    declare_queue(&publisher, &asleep, "quorum", true).await?;
    for message in ["1", "2"] {
        publish(&publisher, "", queue, message).await;
    }
    // The broker does not confirm an acknowledgement, and a channel that closes can lose one. With
    // this limit, the third delivery shows that the queue has applied it.
    channel.basic_qos(2, BasicQosOptions::default()).await?;
    let mut consumer = consume(&channel, queue).await?;
    let first = consumer.next().await.transpose()?;
    let mut all = vec![next(&mut consumer, false).await];
    host.set_majority(false);
    if let Some(first) = first {
        first.acker.ack(BasicAckOptions::default()).await?;
    }
    let mut published = pin!(publish(&publisher, "", queue, "3"));
    let early = tokio::time::timeout(HELD_UP, &mut published).await;
    all.push(early.unwrap_or_else(|_| "held up".to_owned()));
    // The broker answers these after a minute, with an error.
    let late = host.connect().await?;
    let second = late.create_channel().await?;
    let third = late.create_channel().await?;
    let consumed = tokio::time::timeout(HELD_UP, consume(&second, &asleep)).await;
    all.push(consumed.map_or_else(|_| "held up".to_owned(), |result| refusal(result.map(drop))));
    let got = tokio::time::timeout(HELD_UP, get(&third, &asleep)).await;
    all.push(got.unwrap_or_else(|_| Ok("held up".to_owned()))?);
    host.set_majority(true);
    match tokio::time::timeout(CONFIRM_MAX, published).await {
        Ok(answer) => all.push(answer),
        Err(_) => return Ok(None),
    }
    all.push(next(&mut consumer, false).await);
    channel.close(REPLY_SUCCESS, "OK".into()).await?;
    let channel = other.create_channel().await?;
    let mut consumer = consume(&channel, queue).await?;
    for _ in 0..2 {
        all.push(next(&mut consumer, true).await);
    }
    Ok(Some(all.join(", ")))
}
