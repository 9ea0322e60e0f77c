//! Headers for `END_TRANSACTION`, `CHECK_TRANSACTION_STATE` and `RESUME_CHECK_HALF_MESSAGE`.
use crate::headers::header;

header! {
    /// Header of `END_TRANSACTION`.
    pub struct EndTransaction<'c> {
        producer_group: &'c str = "producerGroup",
        /// The queue offset of the half message.
        tran_state_table_offset: i64 = "tranStateTableOffset",
        commit_log_offset: i64 = "commitLogOffset",
        /// 0 unknown, 8 commit, 12 rollback.
        commit_or_rollback: i32 = "commitOrRollback",
        from_transaction_check: bool = "fromTransactionCheck" or false,
        /// The message's `UNIQ_KEY`.
        msg_id: &'c str = "msgId",
        transaction_id: Option<&'c str> = "transactionId",
        topic: Option<&'c str> = "topic",
    }
    /// Header of `CHECK_TRANSACTION_STATE`, which the broker sends to a producer.
    pub struct CheckTransactionState<'c> {
        topic: Option<&'c str> = "topic",
        tran_state_table_offset: i64 = "tranStateTableOffset",
        commit_log_offset: i64 = "commitLogOffset",
        msg_id: Option<&'c str> = "msgId",
        transaction_id: Option<&'c str> = "transactionId",
        offset_msg_id: Option<&'c str> = "offsetMsgId",
        broker_name: Option<&'c str> = "bname",
    }
    /// Header of `RESUME_CHECK_HALF_MESSAGE`.
    pub struct ResumeCheckHalfMessage<'c> {
        topic: Option<&'c str> = "topic",
        /// Offset message id.
        msg_id: Option<&'c str> = "msgId",
    }
}
