//! Options of operations.
//!
//! Invariant: fields that the model does not know have no effect.

macro_rules! options {
    ($($name:ident { $($field:ident),* })+) => {
        $(
            /// Options of the operation of this name.
            #[derive(Copy, Clone, Debug, Default, PartialEq)]
            pub struct $name {
                $(pub $field: bool,)*
            }
        )+
    };
}

options! {
    BasicAckOptions { multiple }
    BasicConsumeOptions { no_local, no_ack, exclusive, nowait }
    BasicGetOptions { no_ack }
    BasicNackOptions { multiple, requeue }
    BasicPublishOptions { mandatory, immediate }
    BasicQosOptions { global }
    ConfirmSelectOptions { nowait }
    ExchangeBindOptions { nowait }
    ExchangeDeclareOptions { passive, durable, auto_delete, internal, nowait }
    ExchangeDeleteOptions { if_unused, nowait }
    QueueBindOptions { nowait }
    QueueDeclareOptions { passive, durable, exclusive, auto_delete, nowait }
    QueueDeleteOptions { if_unused, if_empty, nowait }
    QueuePurgeOptions { nowait }
}

impl QueueDeclareOptions {
    pub fn durable() -> Self {
        Self {
            durable: true,
            ..Self::default()
        }
    }

    pub fn exclusive() -> Self {
        Self {
            exclusive: true,
            ..Self::default()
        }
    }

    pub fn auto_delete(self) -> Self {
        Self {
            auto_delete: true,
            ..self
        }
    }

    pub fn passive(self) -> Self {
        Self {
            passive: true,
            ..self
        }
    }
}
