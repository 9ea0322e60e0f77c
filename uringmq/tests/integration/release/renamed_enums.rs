//! Imports variants by the released names of renamed enums. This does not compile if such a name is a type alias.
use uringmq_broker::config::Place::Environment;
use uringmq_broker::delivery::timer::put::TimerDecision;
use uringmq_broker::timer::put::Fate::Now;
use uringmq_controller::state::Ask::Register;
use uringmq_controller::state::ChangeRequest;
use uringmq_proto::settings::Place::Flag;
use uringmq_proto::settings::ValueSource;
use uringmq_store::consume_queue::Form::Plain;
use uringmq_store::consume_queue::QueueType;

const _: QueueType = Plain;
const _: TimerDecision = Now;
const _: [ValueSource; 2] = [Flag("-n"), Environment("NAMESRV_ADDR")];
const _: ChangeRequest = Register { group: String::new(), id: 1, address: String::new() };
