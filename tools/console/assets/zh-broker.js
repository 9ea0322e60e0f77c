// The Chinese texts of what brokers report about themselves and their clients.
// Each key is a format string of the Rust sources; scripts/translations.py lists those that are missing.
export const FINDINGS = {
  "Authorization failed. Please verify your access rights and try again.": "鉴权失败。请检查访问权限后重试。",
  "User:{} has no permission to access {}:{} from {}, {}": "用户 {=0} 无权从 {3} 访问 {1}:{=2}，{4}",
  "the decision is deny.": "策略明确拒绝。",
  "no matched policies. It needs {}.": "没有匹配的策略。需要 {} 权限。",
  "{} or {}": "{} 或 {}",
  "this needs a super user.": "需要超级用户。",
  "only a super user can read the broker's internal topics.": "只有超级用户能读取 Broker 的内部主题。",
  "it needs {} on the message's topic.": "需要该消息所属主题的 {} 权限。",
  "%RETRY%{} has the retries of another group, so a super user must create {} with updateSubGroup":
    "%RETRY%{} 存有另一个消费组的重试消息，因此须由超级用户用 updateSubGroup 创建 {}",
  "{}={} at {} waits for the same edit at {}, so it is still {}":
    "{2} 上的 {0}={1} 正在等待 {3} 做相同的修改，目前仍为 {4}",
  "the configuration of {}": "{} 的配置",
  "the master at {}": "位于 {} 的主节点",
  "with allAckInSyncStateSet=false, an election can lose acknowledged messages; set allAckInSyncStateSet=true and minInSyncReplicas=2":
    "allAckInSyncStateSet=false 时，选举可能丢失已确认的消息；请设置 allAckInSyncStateSet=true 和 minInSyncReplicas=2",
  "with minInSyncReplicas=1, a master without slaves goes on alone, and its disk can lose acknowledged messages; set minInSyncReplicas=2 in a group of three":
    "minInSyncReplicas=1 时，主节点在没有从节点时仍会写入，磁盘故障可能丢失已确认的消息；三副本的组请设置 minInSyncReplicas=2",
  "no message waits for a slave, so a failure of this master can lose acknowledged messages; set brokerRole=SYNC_MASTER and inSyncReplicas=2":
    "消息不等待从节点确认，主节点故障可能丢失已确认的消息；请设置 brokerRole=SYNC_MASTER 和 inSyncReplicas=2",
  "with enableAutoInSyncReplicas, a master without slaves goes on alone, and its disk can lose acknowledged messages; set minInSyncReplicas=2":
    "启用 enableAutoInSyncReplicas 时，主节点在没有从节点时仍会写入，磁盘故障可能丢失已确认的消息；请设置 minInSyncReplicas=2",
  "The group subscribes to {}, and refuses other members: {}.": "消费组订阅的是 {}，已拒绝其他成员：{}。",
  "{} at {} and {}": "{=0}（{1} 和 {2}）",
  "Members share a client id, and so read the same queues: {}.":
    "多个成员使用同一个客户端 ID，因此消费相同的队列：{}。",
  "no configuration to set": "没有要设置的配置",
  "[OVERLOAD]another update of the configuration is being written": "[OVERLOAD]正在写入另一次配置更新",
  "in force, but not replicated yet, so a failover may undo it": "已生效，但尚未复制，故障切换后可能失效",
  "not in force yet: this broker is a slave, and its master takes a setting of the group from it only if that keeps more data; send the request to the master too":
    "尚未生效：此 Broker 是从节点，只有能保留更多数据的组配置才会被主节点采纳；请同时向主节点发送该请求",
  "in force, but not saved in the store, so a restart may undo it; the broker's log has the cause":
    "已生效，但未保存到存储，重启后可能失效；原因见 Broker 日志",
  "routes now name {}, and the broker listens on port {}": "路由现在指向 {}，Broker 监听端口 {}",
  "cannot change: a node takes it from --peers or from its group": "无法修改：节点从 --peers 或所在的组获取该值",
  "in force, but not replicated yet; sends fail until as many replicas are in sync as inSyncReplicas and minInSyncReplicas require":
    "已生效，但尚未复制；在同步副本数达到 inSyncReplicas 和 minInSyncReplicas 的要求之前，发送将失败",
  "exceeds the group's {} nodes (totalReplicas)": "超过了本组的节点数 {}（totalReplicas）",
  "leaves no port for haListenPort": "没有为 haListenPort 留出端口",
  "cannot change: the log has segments of {} bytes": "无法修改：现有日志段的大小为 {} 字节",
  "{}; other groups or topics affected: {}": "{}；其他受影响的消费组或主题：{}",
  "{} has not consumed {} messages of {} that expire by {}, the first in {} min{}":
    "{0} 尚未消费 {2} 的 {1} 条消息，它们将因 {3} 过期，最早的在 {4} 分钟后{5}",
  "Messages of {} that one member skipped and another subscribed to, since {} started: {}.":
    "自 {1} 启动以来，{0} 中被某个成员跳过而其他成员已订阅的消息数：{2}。",
  "The group is held back by its rate limit on {}: consume.rate is {} per second.":
    "消费组在 {} 上受到限速：consume.rate 为每秒 {} 条。",
  "the broker is stopping": "Broker 正在停止",
  "no NameServer has taken the broker's registration": "没有 NameServer 接受该 Broker 的注册",
  "the slave is not connected to its master": "从节点未连接到主节点",
  "the slave is not in the SyncStateSet, or is still catching up": "从节点不在 SyncStateSet 中，或仍在追赶",
  "the master has not taken over yet": "主节点尚未完成接管",
  "the master's lease has ended": "主节点的租约已到期",
  "The group refuses members whose subscriptions differ.": "消费组拒绝了订阅关系不一致的成员。",
  "Members have skipped messages that other members subscribe to.": "有成员跳过了其他成员订阅的消息。",
  "The members' subscriptions differ.": "成员的订阅关系不一致。",
  "An offset reset has not been taken by all members.": "位点重置尚未在所有成员生效。",
  "The offset reset of {} on {} has not been taken by {}.": "{1} 上 {0} 的位点重置尚未在 {2} 生效。",
  "key duplication: {}": "属性重复：{=0}",
  "wrong format key: {}": "属性名格式错误：{=0}",
  "only add attribute is supported while creating topic. key: {}": "创建主题时只能新增属性：{=0}",
  "attempt to update an unchangeable attribute. key: {}": "该属性不可修改：{=0}",
  "attempt to delete a nonexistent key: {}": "要删除的属性不存在：{=0}",
  "boolean attribute format is wrong: {}": "布尔属性的格式错误：{=0}",
  "value is not in set: {}": "值不在可选范围内：{}",
  "value is not in range({}, {}): {}": "值不在 {} 到 {} 的范围内：{}",
  "route.aliases=true is refused for topic {}: {}": "主题 {} 不能设置 route.aliases=true：{}",
  "it is ordered, FIFO or LITE, and such sends are not retried on another broker":
    "它是顺序、FIFO 或 LITE 主题，这类发送不会在其他 Broker 上重试",
  "clients find the masters by the route of a retry topic, or of a template for new topics":
    "客户端依靠重试主题或新主题模板的路由查找主节点",
  "producers of a static topic use only the queues of its mapping": "静态主题的生产者只使用其映射中的队列",
  "it needs enableControllerMode=true and forwardToMaster=true":
    "需要 enableControllerMode=true 和 forwardToMaster=true",
  "topic {} has route.aliases but no dedup.window, so a retry can be stored twice":
    "主题 {} 设置了 route.aliases 但没有 dedup.window，重试可能造成重复存储",
  "slave is ahead of master: its commit log ends at {}, the master's at {}":
    "从节点超前于主节点：其 CommitLog 止于 {}，主节点的止于 {}",
  "slave is too far behind: its commit log ends at {}, but the master's now starts at {}; {}":
    "从节点落后过多：其 CommitLog 止于 {}，而主节点的始于 {}；{}",
  "commit logs have diverged: the record at {} differs from the master's":
    "CommitLog 已分叉：位于 {} 的记录与主节点不同",
  "failed to query the master: {}": "无法查询主节点：{}",
  "stop this slave, move its store away and start it with an empty one": "请停止此从节点，移走其存储，再以空存储启动",
  "no {}": "缺少 {}",
  "no controller reports a leader: {}": "没有控制器报告 Leader：{}",
  "request {} failed with response code {}: {}": "请求 {} 失败，响应码 {}：{}",
  "invalid response to request {}: {}": "请求 {} 的响应无效：{}",
  "the controllers do not know broker id {}: it was removed, or other controllers assigned it; to join with a new id, stop this broker and delete {}":
    "控制器不认识 Broker ID {}：它已被删除，或由其他控制器分配；如需以新 ID 加入，请停止此 Broker 并删除 {}",
  "{} broker ids in a row were taken by other brokers": "连续 {} 个 Broker ID 被其他 Broker 占用",
  "this broker has just restarted and is still listed as master of its previous epoch {}; waiting for the controller to time it out and elect a master":
    "此 Broker 刚刚重启，仍被记录为上一纪元 {} 的主节点；正在等待控制器判定超时并重新选主",
  "an earlier change got no response and may still be applied as long as the SyncStateSet is unchanged":
    "之前的一次变更没有收到响应，只要 SyncStateSet 未变，它仍可能生效",
  "failed to start the heartbeat threads: {}": "无法启动心跳线程：{}",
  "failed to start the controller client thread: {}": "无法启动控制器客户端线程：{}",
  "masterBrokerId: {}": "masterBrokerId：{}",
  "no nextBrokerId": "缺少 nextBrokerId",
  "controllerAddr has no address": "controllerAddr 中没有地址",
  "{}: no known leader": "{}：Leader 未知",
  "{}: follows {}": "{}：其 Leader 是 {}",
  "failed to start a thread: {}": "无法启动线程：{}",
  "its configuration has the group's settings": "其配置与组配置一致",
  "Make or undo the edit, or set the key with updateBrokerConfig at the master":
    "请同步或撤销该修改，或在主节点上用 updateBrokerConfig 设置",
  "it uses its own retention until a NameServer names its master, and that responds":
    "在 NameServer 给出主节点且主节点响应之前，它使用自己的保留策略",
  "{}={} waits for a restart of this master": "{}={} 需重启此主节点后生效",
  "is Apache's broker, so set retention and quorum there too": "是 Apache Broker，请同时在那里设置保留策略和副本数",
  "has not reported its settings; check that it runs and accepts this broker's credentials":
    "未报告其配置；请检查它是否在运行并接受此 Broker 的凭据",
  "{}={} (not {})": "{}={}（而非 {}）",
  "the group's settings replace those that it started with: {}": "组配置取代了其启动时的配置：{}",
  "a failed disk": "磁盘故障",
  "a failed disk, or a power cut without flushDiskType=SYNC_FLUSH,":
    "磁盘故障，或未设置 flushDiskType=SYNC_FLUSH 时断电，",
  "this broker has no slave, so {} can lose acknowledged messages": "此 Broker 没有从节点，{}可能丢失已确认的消息",
  "the group's settings apply, but its own file is unsafe: {}": "当前使用组配置，但其自身的配置文件不安全：{}",
  "an acknowledged message is on at least two replicas": "已确认的消息至少存于两个副本",
  "the probe has ended": "探测已结束",
  "it knows no leader": "没有 Leader",
  "the segments from {} to {}": "从 {} 到 {} 的日志段",
  "all or part of segment {}": "日志段 {} 的全部或一部分",
  "of {} later ones": "之后 {} 个日志段的内容",
  "its end, with the record at {}": "末尾部分（含位于 {} 的记录）",
  "the commit log lacks {}": "CommitLog 缺少{}",
  "{}, and {}": "{}，以及{}",
  "{} cannot be used for the store: {}; set storePathRootDir (a node's --dir), and storePathCommitLog if used, to a directory that this user can write to":
    "{} 不能用作存储：{}；请将 storePathRootDir（节点的 --dir）以及用到的 storePathCommitLog 设为此用户可写的目录",
  "{} is on a filesystem without direct I/O (O_DIRECT): {}; put the store on ext4, xfs or another disk filesystem":
    "{} 所在文件系统不支持直接 I/O（O_DIRECT）：{}；请将存储放在 ext4、xfs 等磁盘文件系统上",
  "only {} files may be open at once; raise the limit to {} or more (ulimit -n, LimitNOFILE= in a systemd unit)":
    "最多只能同时打开 {} 个文件；请将上限调到 {} 以上（ulimit -n，或 systemd 单元的 LimitNOFILE=）",
  "failed to read the open-file limit: {}": "无法读取打开文件数上限：{}",
  "{}. It is in memory, so the store is lost on reboot": "{}。它位于内存，重启后存储会丢失",
  "using buffered writes: {}{}": "正在使用缓冲写入：{}{}",
  "{} is in memory (tmpfs): writes are buffered and will be lost on reboot or power failure":
    "{} 位于内存（tmpfs）：写入的数据会在重启或断电后丢失",
  "this store is from `store restore --read-only`: it never writes to the tier, has no controller or master, and registers only with readOnlyNamesrvAddr or the NameServer of `standalone`":
    "此存储来自 `store restore --read-only`：它不写入分层存储，没有控制器或主节点，只向 readOnlyNamesrvAddr 或 `standalone` 的 NameServer 注册",
  "this store belongs to {}, but the controllers have {}. Correct controllerAddr or storePathRootDir. To replace their group with this one, stop its brokers and run `uringmq admin cleanBrokerMetadata -a CONTROLLER -bn {}`":
    "此存储属于 {}，但控制器记录的是 {}。请修正 controllerAddr 或 storePathRootDir。如需用此组取代原有的组，请停止原组的 Broker 并运行 `uringmq admin cleanBrokerMetadata -a CONTROLLER -bn {}`",
  "belongs to {}, but the controllers have the id {}": "属于 {}，但控制器记录的 ID 是 {}",
  "is an old copy: its serial is {}, but broker {} has reached {}": "是旧的拷贝：其序号为 {}，而 Broker {} 已达到 {}",
  "this store belongs to {}, but the controllers have {}. Keep this store. If empty nodes have founded that group by mistake, stop them; otherwise start this node with its own --dir":
    "此存储属于 {}，但控制器记录的是 {}。请保留此存储。如果是空节点误建了那个组，请停止它们；否则请用此节点自己的 --dir 启动它",
  "a second {} runs on {}, where this group had nodes, so clients that still list those hosts send to it. Export its messages with uringmq admin export -n {}, and stop its nodes":
    "第二个 {} 运行在本组用过的主机 {} 上，仍使用这些主机的客户端会把消息发给它。请用 uringmq admin export -n {} 导出其消息，然后停止其节点",
  "this store {}. It waits for a master. Start the other nodes, and a lost one with an empty --dir":
    "此存储{}。它正在等待主节点。请启动其他节点；已丢失的节点请用空的 --dir 启动",
  "--dir is from before this host was removed and added again; start with an empty one":
    "--dir 来自此主机被移除并重新加入之前；请用空目录启动",
  "this store {}. It waits for a master. Start the other replicas, or remove those that are lost with `uringmq admin cleanBrokerMetadata -a CONTROLLER -bn {} -b ID -l`. If two stores are empty, check that their volumes are mounted; enableElectUncleanMaster goes on without their messages":
    "此存储{}。它正在等待主节点。请启动其他副本，或用 `uringmq admin cleanBrokerMetadata -a CONTROLLER -bn {} -b ID -l` 删除已丢失的副本。如果有两个存储为空，请检查数据卷是否已挂载；enableElectUncleanMaster 会放弃其消息继续运行",
  "the controllers have lost their record of this group, and elect no master until they can compare the logs. On separate brokers, check controllerAddr first. Start the replicas {}, or, if those are lost, name the newest log with `uringmq admin electMaster -a CONTROLLER -c {} -bn {} -b ID`":
    "控制器丢失了此组的记录，在能比较日志之前不会选主。单独运行的 Broker 请先检查 controllerAddr。请启动副本 {}；如果它们已丢失，请用 `uringmq admin electMaster -a CONTROLLER -c {} -bn {} -b ID` 指定日志最新的副本",
  "{} and {} more": "{} 以及另外 {} 项",
  "{} subscribes to {}": "{0} 订阅了 {=1}",
  "The members' subscriptions differ: {}.": "成员的订阅关系不一致：{}。",
  "{} line {}": "{} 第 {} 行",
  "flag {}": "命令行参数 {}",
  "environment variable {}": "环境变量 {}",
  "configuration file {} cannot be read: {}": "无法读取配置文件 {}：{}",
  "configuration file {}, {}": "配置文件 {}，{}",
  "is not a whole number from {} to {}": "不是 {} 到 {} 之间的整数",
  "whole number": "整数",
  "0 to {}": "0 到 {}",
  "0 or more": "不小于 0",
  "is neither true nor false": "既不是 true 也不是 false",
  "true, false": "true、false",
  "contains a control character": "包含控制字符",
  "is not UTF-8": "不是 UTF-8",
  "is not supported: {}": "不受支持：{}",
  "it concerns Apache's installation": "它只与 Apache 的安装有关",
  "there is no DLedger log": "没有 DLedger 日志",
  "nothing is stored in RocksDB": "不使用 RocksDB 存储",
  "users and policies have one built-in provider, and every request is checked":
    "用户和策略只有一种内置实现，且每个请求都会检查",
  "it tunes Apache's statistics and exporters": "它调整的是 Apache 的统计和导出器",
  "reads of cold data are not limited": "冷数据读取不受限制",
  "compaction topics are always compacted, when their segments are deleted": "压缩主题总是在删除日志段时压缩",
  "store plug-ins are not loaded; for tiered storage, set tieredStoreUrl":
    "不加载存储插件；如需分层存储，请设置 tieredStoreUrl",
  "the store has a fixed layout below its directory": "存储目录下的布局是固定的",
  "tables are registered and copied in parts of a fixed size": "元数据表按固定大小分批注册和复制",
  "there are no thread pools or request queues": "没有线程池和请求队列",
  "it tunes Apache's implementation of POP": "它调整的是 Apache 的 POP 实现",
  "it tunes Apache's implementation of lite topics": "它调整的是 Apache 的 Lite 主题实现",
  "it configures Apache's network layer": "它配置的是 Apache 的网络层",
  "the maxTransfer keys limit every pull": "每次拉取都受 maxTransfer 系列配置项限制",
  "a subscription ends with its group's last client": "订阅关系随消费组最后一个客户端下线而结束",
  "a stop is always orderly": "总是优雅停机",
  "recovery and dispatch work differently and need no tuning": "恢复和分发的机制不同，无需调整",
  "it tunes Apache's delivery of delayed and timer messages": "它调整的是 Apache 对延迟和定时消息的投递",
  "no file is memory-mapped, and one thread appends to the log": "不使用内存映射文件，且只有一个线程追加日志",
  "the feature or mechanism that it configures does not exist here": "它所配置的功能或机制在此不存在",
  "is not a number": "不是数字",
  "{} or more": "不小于 {}",
  "{} to {}": "{} 到 {}",
  "clamped to {} to {}": "限制在 {} 到 {} 之间",
  "{} or more, capped at {}": "不小于 {}，最大取 {}",
  "name of at most {} bytes": "不超过 {} 字节的名称",
  "is not a whole number ({})": "不是整数（{}）",
  "must be above 0": "必须大于 0",
  "must be at least {}": "不能小于 {}",
  "must be from {} to {}": "必须在 {} 到 {} 之间",
  "names a path, which only the configuration file may change": "是路径，只能在配置文件中修改",
  "is a security setting, which only the configuration file may change": "是安全配置，只能在配置文件中修改",
  "Can not update config in black list.": "不能修改黑名单中的配置项。",
  "string2Properties error": "配置格式错误",
  "{} is clamped to {}": "{} 已被限制为 {}",
  "the environment variable {} will override {} at the next start": "下次启动时，环境变量 {} 会覆盖 {}",
  "the server was started without a configuration file": "服务启动时未指定配置文件",
  "the change was not saved and is lost at a restart: {}": "修改未保存，重启后会丢失：{}",
  "waiting for a restart: {}": "重启后生效：{}",
  "is not a known key": "不是已知的配置项",
  "{}: {} is not a key and was not applied; the right one is {}": "{}：{} 不是配置项，未生效；正确的名称是 {}",
  "{}: {} was already given at {}; the later value counts": "{}：{} 已在 {} 设置过；以后一个值为准",
  "{}: {} = {} is outside its range; {} is used": "{}：{} = {} 超出范围；改用 {}",
  "{} = '{}' {}; it is used as written, since the store exists": "{0} = '{=1}' {2}；由于存储已存在，按原样使用",
  "{} is ignored: {}": "{} 已被忽略：{}",
  "{}; did you mean {}?": "{}；是否想写 {}？",
  "{}; a backslash starts an escape, so write a path with '/'": "{}；反斜杠是转义符，路径请使用“/”",
  "{}; the value {}": "{}；该值 {}",
  "honoured at once": "立即生效",
  "honoured at restart": "重启后生效",
  "refused {}": "已拒绝 {}",
  "unknown, ignored": "未知，已忽略",
  "is none of {}": "不是 {} 之一",
  "using epoll instead of io_uring: {}. Set ioBackend=epoll to accept this without a warning":
    "正在使用 epoll 而非 io_uring：{}。设置 ioBackend=epoll 可消除此警告",
  "the request body is not the JSON of {}": "请求体不是{}的 JSON",
  "The {} of the header differs from that of the body": "请求头与请求体中的 {} 不一致",
  "The {} is blank": "{} 为空",
  "The subject of {} is not exist.": "主体 {} 不存在。",
  "an ACL": "权限策略",
  "The policies is empty.": "策略为空。",
  "The super user can only be update by super user": "只有超级用户能修改超级用户",
  "This user is set by innerClientAuthenticationCredentials; change it there":
    "此用户由 innerClientAuthenticationCredentials 设置；请在那里修改",
  "a user": "用户",
  "The user is existed": "用户已存在",
  "The user is not exist": "用户不存在",
  "There are {} users, the limit": "用户数已达上限 {}",
  "The super user can only be {} by super user": "只有超级用户能对超级用户执行此操作（{}）",
  "The acl is not exist. To delete several resources, separate them with commas.":
    "该 ACL 不存在。要删除多个资源，请用英文逗号分隔。",
  "The acl is not exist.": "权限策略不存在。",
  "check signature failed. User:{} is not found, or has another password.":
    "签名校验失败。用户 {=0} 不存在，或密码不符。",
  "User:{} is disabled.": "用户 {=0} 已被禁用。",
  "user '{}': {}": "用户“{=0}”：{1}",
  "a user has no username": "有用户缺少用户名",
  "password can not be blank": "密码不能为空",
  "{} has more than {} bytes, or a control character": "{} 超过 {} 字节，或包含控制字符",
  "{} is '{}', not {} or {}": "{0} 为“{=1}”，而不是 {2} 或 {3}",
  "The subject '{}' is not of the form User:name.": "主体“{=0}”不是 User:name 格式。",
  "The resource is null.": "资源为空。",
  "The resource '{}' is not *, or Topic:, Group: or Cluster: and a name of at most {} bytes that may end with *.":
    "资源“{=0}”应为 *，或 Topic:、Group:、Cluster: 加上不超过 {1} 字节、可以 * 结尾的名称。",
  "The actions is empty.": "操作为空。",
  "The actions can not be Any.": "操作不能是 Any。",
  "The action '{}' is none of All, {}.": "操作“{=0}”不是 All, {1} 之一。",
  "sourceIps has {} items, limit {}.": "sourceIps 有 {} 项，上限为 {}。",
  "The source ip is invalid. '{}' is not an address or a CIDR range.": "来源 IP 无效。“{=0}”不是地址或 CIDR 网段。",
  "The decision is null or illegal. It must be Allow or Deny.": "决策为空或无效，必须是 Allow 或 Deny。",
  "The policy has {} entries, {} of them with *; the limits are {} and {}.":
    "策略有 {} 个条目，其中 {} 个含 *；上限分别为 {} 和 {}。",
  "account '{}': {}": "账号“{=0}”：{1}",
  "it is defined twice": "重复定义",
  "there are more than {} accounts": "账号超过 {} 个",
  "accessKey and secretKey need at least {} characters": "accessKey 和 secretKey 至少需要 {} 个字符",
  "'{}' is not name=PERMISSION": "“{=0}”不是 name=PERMISSION 格式",
  "the permission '{}' is not PUB, SUB, PUB|SUB or DENY": "权限“{=0}”不是 PUB、SUB、PUB|SUB 或 DENY",
  "more than {} white addresses": "白名单地址超过 {} 个",
  "'{}' is not an address pattern": "“{=0}”不是地址模式",
  "{} has an entry with some of these actions for other sources; give the same sources, or --replace":
    "{} 已有针对其他来源地址、包含其中某些操作的条目；请给出相同的来源地址，或使用 --replace",
  "The policies have changed meanwhile; repeat the command.": "策略已在此期间被修改；请重新执行该命令。",
  "Group:%DLQ%* would apply to every group. For dead letters, write Topic:%DLQ%*.":
    "Group:%DLQ%* 会作用于所有消费组。死信请写 Topic:%DLQ%*。",
  "This replaces the earlier {} of {} on {}.": "这将替换 {=2} 上原有的 {=0} 条目（{=1}）。",
  "{} is stored as {}, and applies to the group itself.": "{=0} 保存为 {=1}，作用于消费组本身。",
  "To stop changes to the settings of {}, deny Create as well as Update.":
    "要禁止修改 {=0} 的配置，除 Update 外还须拒绝 Create。",
  "it is several resources in one; separate them with commas": "它包含多个资源；请用英文逗号分隔",
  "no name contains {}": "名称不可能包含 {}",
  "no topic has a name of more than {} bytes": "主题名称不会超过 {} 字节",
  "no client has the address {}; write IPv4 ranges as 10.0.0.0/8, or give no address to match all":
    "没有客户端使用地址 {}；IPv4 网段请写成 10.0.0.0/8，匹配全部则留空",
  "no request is checked against a namespace; write Topic:NAMESPACE%* and Group:NAMESPACE%*":
    "请求不按命名空间鉴权；请写 Topic:NAMESPACE%* 和 Group:NAMESPACE%*",
  "retry topics are checked against their group; write Group:NAME": "重试主题按其消费组鉴权；请写 Group:NAME",
  "lite topics are checked against their parent; write Topic:PARENT": "轻量主题按其父主题鉴权；请写 Topic:PARENT",
  "policies do not restrict a super user; make the user Normal first": "策略不限制超级用户；请先将其改为 Normal",
  "the actions on such a resource are {}": "此类资源的操作为 {}",
  "this cluster is named {}": "本集群的名称是 {}",
  "User:{}: {}": "用户 {=0}：{1}",
  "{} is '{}'; expected a whole number without a unit": "{=0} 的值是“{=1}”；应为不带单位的整数",
  "The entry for '{}' can never match: {}.": "“{=0}”的条目永远无法匹配：{1}。",
  "aclEnable and migrateAuthFromV1Enabled need aclFilePath or ROCKETMQ_HOME":
    "aclEnable 和 migrateAuthFromV1Enabled 需要 aclFilePath 或 ROCKETMQ_HOME",
  "authenticationEnabled needs a first user: set initAuthenticationUser":
    "authenticationEnabled 需要初始用户：请设置 initAuthenticationUser",
  "these settings would bring back secrets that were replaced; use the current security directory, or make a new one. To return to the old innerClientAuthenticationCredentials, start once without initAuthenticationUser":
    "这些配置会恢复已被替换的密钥；请使用当前的安全目录，或新建一个。如需恢复旧的 innerClientAuthenticationCredentials，请在不设置 initAuthenticationUser 的情况下启动一次",
  "{}: it is damaged at line {} column {}; restore a backup, or delete a last line that is cut off":
    "{}：第 {} 行第 {} 列已损坏；请恢复备份，或删除被截断的最后一行",
  "{}: it has format {}, and this release reads format {}": "{}：其格式为 {}，而此版本读取的是格式 {}",
  "users and policies would take {} bytes, limit {}": "用户和策略将占用 {} 字节，上限为 {}",
  "cannot save {}: {}": "无法保存 {}：{}",
  "the master's list is not valid JSON": "主节点的列表不是有效的 JSON",
  "the master shows no passwords; it needs authenticationEnabled and this broker's inner user":
    "主节点不提供密码；它需要启用 authenticationEnabled 并拥有此 Broker 的内部用户",
  "cannot read the ACL file {}: {}": "无法读取 ACL 文件 {}：{}",
  "{} is not UTF-8; save the file as UTF-8": "{} 不是 UTF-8 编码；请以 UTF-8 保存该文件",
  "every user of this host can read {}: chmod failed: {}": "此主机的所有用户都能读取 {}：chmod 失败：{}",
  "{} has no account": "{} 中没有账号",
  "there is no such account": "没有这个账号",
  "aclFileFullPath is not one of this broker's ACL files": "aclFileFullPath 不是此 Broker 的 ACL 文件",
  "header field {} is missing": "缺少请求头字段 {}",
  "{} line {} column {}": "{} 第 {} 行第 {} 列",
  "a value of the wrong type": "值的类型错误",
  "an unknown key; the keys here are {}": "未知的键；此处可用的键为 {}",
  "an account without {}": "账号缺少 {}",
  "invalid YAML, such as a tab, a repeated key or wrong indentation": "YAML 无效，例如含有制表符、重复的键或错误的缩进",
  "the tier is unavailable: {}": "分层存储不可用：{}",
  "the tier's cache is taken by other readers; try again, or raise memoryLimitBytes":
    "分层存储的缓存被其他读取方占用；请重试，或调高 memoryLimitBytes",
  "the object {} is missing from the tier": "分层存储缺少对象 {}",
  "the object {} of the tier is damaged: {}": "分层存储的对象 {} 已损坏：{}",
  "the tier has lost commit {} of its manifest; check this host's mount or endpoint. If all replicas report this, restore the bucket, or set tieredStoreUrl to a new prefix":
    "分层存储丢失了清单的提交 {}；请检查此主机的挂载点或端点。如果所有副本都报告此问题，请恢复存储桶，或将 tieredStoreUrl 设为新的前缀",
  "another writer has added a commit to the manifest": "另一个写入方向清单添加了提交",
  "{} has claimed the tier, so this broker no longer uploads; if that is a clone, see `uringmq admin tier takeover`":
    "{} 已接管分层存储，此 Broker 不再上传；如果对方是克隆，请参见 `uringmq admin tier takeover`",
  "the server ignores conditional writes (If-None-Match), so two masters could overwrite each other's commits":
    "服务端忽略条件写入（If-None-Match），两个主节点可能互相覆盖提交",
  "the commit log differs from the tier, which ends at log offset {}; if no replica or original of this store has the tier's log any more, only `uringmq store restore` can bring its messages back, and `uringmq admin tier rewind -b BROKER_NAME --dry-run` shows what the master must drop to go on":
    "CommitLog 与分层存储（止于日志位点 {}）不一致；如果此存储的副本和原件都不再有分层存储中的日志，则只有 `uringmq store restore` 能找回其中的消息；`uringmq admin tier rewind -b BROKER_NAME --dry-run` 会显示主节点继续运行需要丢弃的内容",
  "the commit log begins at offset {}, after the tier's end at {}; set tieredStoreAllowGaps=true to continue without the messages in between":
    "CommitLog 始于位点 {}，晚于分层存储的末尾 {}；设置 tieredStoreAllowGaps=true 可放弃其间的消息继续运行",
  "the tier belongs to another broker group of the same name, and was last claimed by {}, so this broker neither reads nor changes it; set tieredStoreUrl to a prefix of its own":
    "分层存储属于另一个同名 Broker 组，最近由 {} 接管，此 Broker 不会读取或修改它；请将 tieredStoreUrl 设为独立的前缀",
  "the tier was last claimed by {}, and {}, so this broker neither reads nor changes it; make it a slave of the owner, or set tieredStoreUrl to a prefix of its own. Only if the owner's stores are gone for good, `uringmq admin tier takeover` shows what replacing them would drop":
    "分层存储最近由 {} 接管，且{}，此 Broker 不会读取或修改它；请将其设为所有者的从节点，或将 tieredStoreUrl 设为独立的前缀。仅当所有者的存储永久丢失时，才用 `uringmq admin tier takeover` 查看取代它们会丢弃的内容",
  "cannot rewind: {}": "无法回退：{}",
  "objects of the tier are missing or damaged: {}, such as {}; the master uploads again what its disk still has; put the others back from a copy of the bucket, and run `uringmq admin tier verify`":
    "分层存储有 {} 个对象缺失或损坏，例如 {}；主节点会重新上传磁盘上仍有的数据；其余对象请从存储桶的备份恢复，并运行 `uringmq admin tier verify`",
  "the task has panicked": "任务已崩溃",
  "it lacks earlier messages of a topic that has opted in": "缺少某个已启用分层的主题的较早消息",
  "the tier lacks earlier messages that the disk has; retrying: {}": "分层存储缺少磁盘上较早的消息；正在重试：{}",
  "expired or deleted data may stay in the tier; retrying: {}":
    "已过期或已删除的数据可能仍留在分层存储中；正在重试：{}",
  "retention lowered from {} h to {} h": "保留时间从 {} 小时缩短为 {} 小时",
  "this broker does not upload to the tier now; see `uringmq admin tier status`":
    "此 Broker 目前不向分层存储上传；参见 `uringmq admin tier status`",
  "topic {} was purged, or its grace period is over": "主题 {} 已被清除，或宽限期已过",
  "topic {} was created again": "主题 {} 已被重新创建",
  "expired and deleted data stays in the tier, because deletions fail; retrying: {}":
    "删除失败，已过期和已删除的数据仍留在分层存储中；正在重试：{}",
  "{}: {} (retention {} h)": "{}：{}（保留 {} 小时）",
  "{}: {} (deleted)": "{}：{}（已删除）",
  "{} on {} runs as a second cluster, while the first misses its group on those hosts. To unite them, stop those nodes, delete each node.json, and start them with --join. To keep them apart, run uringmq admin forgetBroker in the first cluster":
    "{1} 上的 {0} 正作为第二个集群运行，而第一个集群在这些主机上的组已失联。如需合并，请停止这些节点，删除各自的 node.json，再用 --join 启动。如需保持独立，请在第一个集群中运行 uringmq admin forgetBroker",
  "cannot write {}: {}": "无法写入 {}：{}",
  "config/ is from the group with the id {}, but this store belongs to {}; put its own config/ back, or remove this file to go on with those tables and users":
    "config/ 来自 ID 为 {} 的组，但此存储属于 {}；请放回它自己的 config/，或删除此文件以沿用这些元数据表和用户",
  "the master refuses its state log to this slave, so a failover can undo confirmed changes: {}; the user in innerClientAuthenticationCredentials must be a super user on the master":
    "主节点拒绝向此从节点提供状态日志，故障转移可能撤销已确认的变更：{}；innerClientAuthenticationCredentials 中的用户在主节点上必须是超级用户",
  "the broker there did not name its group: response code {}": "对方 Broker 未说明所属的组：响应码 {}",
  "the broker there belongs to {}, but this one to {}": "对方 Broker 属于 {}，而此 Broker 属于 {}",
  "the peer is not known to be a replica": "无法确认对方是副本",
  "topic {} has route.aliases=true, but the NameServer {} lists none for this broker: {}":
    "主题 {} 设置了 route.aliases=true，但 NameServer {} 没有此 Broker 的别名：{}",
  "the broker needs enableControllerMode=true and forwardToMaster=true":
    "Broker 需要设置 enableControllerMode=true 和 forwardToMaster=true",
  "that NameServer is Apache's": "该 NameServer 是 Apache 的",
  "the master is Apache's, or has forwardToMaster=false": "主节点是 Apache 的，或设置了 forwardToMaster=false",
  "{} cannot be resolved: {}": "无法解析 {}：{}",
  "{} NameServers were found, and at most {} are used": "发现 {} 个 NameServer，最多使用 {} 个",
  "the broker is shutting down": "Broker 正在关闭",
  "the broker at {} has outsideAddress={} too; give each broker its own":
    "位于 {} 的 Broker 也设置了 outsideAddress={}；请为每个 Broker 设置不同的地址",
  "failed to save {}: {}; check the store's disk before the next restart":
    "无法保存 {}：{}；请在下次重启前检查存储磁盘",
  "{} and {} more (see uringmq_dedup_covered_seconds)": "{} 以及另外 {} 个（参见 uringmq_dedup_covered_seconds）",
  "resends to topic {}{} are recognised for less than dedup.window, because the table of {} messages was full (raise memoryLimitBytes), it was partly loaded (see the log), or retention deleted messages (keep them longer); a shorter window also helps":
    "主题 {}{} 能识别重发的时间短于 dedup.window，原因可能是容量为 {} 条消息的表已满（请调高 memoryLimitBytes）、表只加载了一部分（见日志），或消息已过期删除（请延长保留时间）；也可以缩短窗口",
  "rebuilt the damaged timer files from the commit log": "已根据 CommitLog 重建损坏的定时消息文件",
  "broker id {} is in use at {}; this copy of its store joins as a new replica":
    "Broker ID {} 正被 {} 使用；这份存储拷贝将作为新副本加入",
  "broker id {} is in use at {}; to join as a new replica, delete {} in this store":
    "Broker ID {} 正被 {} 使用；如需作为新副本加入，请删除此存储中的 {}",
  "broker id {} is in use at {}": "Broker ID {} 正被 {} 使用",
  "the controllers know this store as broker {}": "控制器将此存储识别为 Broker {}",
  "the controllers cannot recognize an old copy of a store, or recover from the loss of their files; replace them with UringMQ's":
    "控制器无法识别存储的旧拷贝，也无法在自身文件丢失后恢复；请换用 UringMQ 的控制器",
  "queueId and offset must be 0 or more, and endOffset more than offset":
    "queueId 和 offset 不能小于 0，且 endOffset 必须大于 offset",
  "lineage names another master than this replica's": "lineage 指向的不是此副本的主节点",
  "this replica lacks compacted messages of that topic and queueId": "此副本缺少该主题和 queueId 的压缩消息",
  "the last scrub read the consume queues, the key index, and the compacted and timer files":
    "上次巡检读取了消费队列、Key 索引、压缩文件和定时消息文件",
  "damaged, so queries by key may miss messages; restart the broker to rebuild it":
    "已损坏，按 Key 查询可能遗漏消息；请重启 Broker 以重建",
  "HA address {}: {}; correct brokerIP2 on the master, and restart it":
    "HA 地址 {}：{}；请修正主节点的 brokerIP2 并重启",
  "the master's HA port: {}; {}": "主节点的 HA 端口：{}；{}",
  "a slave's innerClientAuthenticationCredentials must be those of a super user of its master":
    "从节点的 innerClientAuthenticationCredentials 必须是主节点上某个超级用户的凭据",
  "it did not log in; list a slave that cannot, such as Apache's, in nodeAddresses":
    "对方没有登录；请把无法登录的从节点（如 Apache 的从节点）列入 nodeAddresses",
  "broker id {} belongs to the slave at {}": "Broker ID {} 属于位于 {} 的从节点",
  "the slaves at {} do not check which group they follow, yet their acknowledgements count; run UringMQ there, and give them the master's innerClientAuthenticationCredentials if it has any":
    "位于 {} 的从节点不校验所跟随的组，但其确认仍被计入；请在那里运行 UringMQ，如果主节点设置了 innerClientAuthenticationCredentials，也请为它们设置",
  "the commit log is damaged or differs from a replica's (places: {}, the first at offset {}), and no replica has settled it; start any stopped replica, or run `uringmq store check` and restore the segment":
    "CommitLog 已损坏或与副本不一致（共 {} 处，第一处在位点 {}），且没有副本能修复；请启动已停止的副本，或运行 `uringmq store check` 并恢复该日志段",
  "the record is damaged, and a replica that may have it does not respond": "记录已损坏，而可能存有它的副本没有响应",
  "this slave does not copy the invalid record at offset {} of its master {}; compare their mappedFileSizeCommitLog, start any stopped replica, or restore that segment on the master":
    "此从节点拒绝复制主节点 {1} 位点 {0} 处的无效记录；请比较两者的 mappedFileSizeCommitLog、启动已停止的副本，或在主节点上恢复该日志段",
  "queue {}/{} begins at offset {}, but the commit log still has its offset {}; stop this broker, run `uringmq store rebuild`, and reset the groups that have skipped those messages":
    "队列 {}/{} 从位点 {} 开始，但 CommitLog 中仍有它的位点 {}；请停止此 Broker，运行 `uringmq store rebuild`，并重置已跳过这些消息的消费组",
  "the last scrub read the commit log from {} to {}; {} records have a checksum of their body only":
    "上次巡检读取了 CommitLog 的 {} 到 {}；{} 条记录只有消息体校验和",
  "the commit log was damaged or lost from offset {} on, and this start truncated it there; see config/repairReport.json, check the disk or the restored files, and restart the broker":
    "CommitLog 自位点 {} 起损坏或丢失，本次启动已在该处截断；请查看 config/repairReport.json，检查磁盘或恢复的文件，然后重启 Broker",
  "Start this group's master, or correct brokerClusterName, brokerName or haMasterAddress and restart":
    "请启动此组的主节点，或修正 brokerClusterName、brokerName 或 haMasterAddress 后重启",
  "Their logs have no record in common. To keep this log, stop that broker and {}. To give it up, {}":
    "两者的日志没有共同的记录。如需保留此日志，请停止该 Broker 并{}。如需放弃，{}",
  "the master at {} belongs to {}, but this slave to {}. {}": "位于 {} 的主节点属于 {}，而此从节点属于 {}。{}",
  "let the controllers elect a replica of this group": "让控制器从此组的副本中选主",
  "start this group's master, or restart this slave with brokerId=0 and the master's brokerRole":
    "启动此组的主节点，或以 brokerId=0 和主节点的 brokerRole 重启此从节点",
  "the master has no group id, or hides it from this slave's user, so only names and logs are compared; run UringMQ there, or give innerClientAuthenticationCredentials a super user":
    "主节点没有组 ID，或不向此从节点的用户提供，只能比较名称和日志；请在主节点上运行 UringMQ，或在 innerClientAuthenticationCredentials 中使用超级用户",
  "this slave keeps its log, but does not replicate, because the master refuses to compare their logs: {}; the user in innerClientAuthenticationCredentials must be a super user on the master":
    "主节点拒绝比较双方的日志，此从节点保留自己的日志，但不进行复制：{}；innerClientAuthenticationCredentials 中的用户在主节点上必须是超级用户",
  "the master does not name its group, so this slave would follow any broker at its address; run UringMQ there, and check namesrvAddr and innerClientAuthenticationCredentials":
    "主节点未说明所属的组，此从节点会跟随该地址上的任何 Broker；请在主节点上运行 UringMQ，并检查 namesrvAddr 和 innerClientAuthenticationCredentials",
  "failed to get the HA address of {}: {}": "无法获取 {} 的 HA 地址：{}",
  "commit log shares no epoch with the master's, so the point of divergence is unknown; {}":
    "CommitLog 与主节点没有共同的纪元，无法确定分叉点；{}",
  "restarting to truncate the commit log at {}": "正在重启，以便在 {} 处截断 CommitLog",
  "this commit log ends at {}, but the master's now starts at {}; restarting to set it aside":
    "此 CommitLog 止于 {}，而主节点的始于 {}；正在重启以将其移开",
  "the controller reports a different master": "控制器报告了另一个主节点",
  "the master was silent for {} (haHousekeepingInterval)": "主节点已 {} 没有消息（haHousekeepingInterval）",
  "the master sent data from offset {}, but this commit log ends at {}":
    "主节点从位点 {} 开始发送数据，但此 CommitLog 止于 {}",
  "failed to fetch the users and policies that the next records need: {}": "无法获取后续记录所需的用户和策略：{}",
  "the master's epochs match this commit log only up to {}, not {}": "主节点的纪元与此 CommitLog 只匹配到 {}，而非 {}",
  "no masterHaAddress; it may not be the master yet": "没有 masterHaAddress；它可能还不是主节点",
  "its size exceeds the master's log": "其大小超出了主节点的日志",
  "this slave waits for a snapshot from its master": "此从节点正在等待主节点的快照",
  "this master's log cannot restore the tables; make another replica the master, restart once the log is repaired, or accept the tables by one start with replicateState=false":
    "此主节点的日志无法恢复元数据表；请让其他副本成为主节点、修复日志后重启，或以 replicateState=false 启动一次来接受现有的表",
  "{}; restored the group's tables, which change only by admin commands at the master":
    "{}；已恢复该组的元数据表，它们只能通过主节点上的管理命令修改",
  "check the disk and the store's config directory; a restart replaces lost files":
    "请检查磁盘和存储的 config 目录；重启会补回丢失的文件",
  "failed to save the position in the state log: {}; {}": "无法保存状态日志的位置：{}；{}",
  "the start found every table as this broker had saved it": "启动时所有元数据表都与此 Broker 保存的一致",
  "config/ was lost, and the tables were rebuilt from the retained state log, which may lack older changes; check the topics, groups and offsets, and restart the broker":
    "config/ 已丢失，元数据表由保留的状态日志重建，可能缺少较早的变更；请检查主题、消费组和位点，然后重启 Broker",
  "config/topics.json was lost": "config/topics.json 已丢失",
  "config/{} was lost or damaged": "config/{} 已丢失或损坏",
  "config/{} was changed outside the broker": "config/{} 在 Broker 之外被修改",
  "using its backup and the retained state log": "改用其备份和保留的状态日志",
  "using the tables as they are": "按现状使用元数据表",
  "{}; {}; no replica can confirm them, so check them": "{}；{}；没有副本能确认，请自行检查",
  "{}; kept messages stay for {} hours, or until a restart": "{}；保留的消息在 {} 小时内或重启之前不会释放",
  "this broker keeps pausing; check its CPU limit and its host": "此 Broker 反复停顿；请检查其 CPU 限额和所在主机",
  "both copies of accessControl.json are lost or damaged, so clients are refused; start another replica, or restore config/accessControl.json; to begin with initAuthenticationUser, delete accessControl.* in the store and in its config/":
    "accessControl.json 的两份拷贝都已丢失或损坏，客户端将被拒绝；请启动其他副本，或恢复 config/accessControl.json；如需从 initAuthenticationUser 重新开始，请删除存储目录及其 config/ 中的 accessControl.*",
  "config/accessControl.json was lost, damaged or replaced; restored it from a copy":
    "config/accessControl.json 已丢失、损坏或被替换；已从拷贝恢复",
  "config/accessControl.json was changed outside the broker; using it, so check listUser":
    "config/accessControl.json 在 Broker 之外被修改；现已采用，请用 listUser 检查",
  "the commit log was fetched": "已取回 CommitLog",
  "the commit log has lost its end, and no slave ({}) has supplied it; start a slave first, promote one, or remove this file to go on without those messages":
    "CommitLog 的末尾已丢失，且没有从节点（{}）能提供；请先启动从节点、将从节点升为主节点，或删除此文件以放弃这些消息继续运行",
  "{}; waiting for a replica that has them": "{}；正在等待存有这些数据的副本",
  "takes its role from the controllers; set enableControllerMode=true here too":
    "的角色由控制器分配；请在此处也设置 enableControllerMode=true",
  "is a master too; give the outdated one brokerRole=SLAVE and a brokerId above 0":
    "也是主节点；请为过时的一方设置 brokerRole=SLAVE 和大于 0 的 brokerId",
  "the replica at {} {}": "位于 {} 的副本{}",
  "this slave keeps what its master has, and stops copying when no space is left":
    "此从节点会保留主节点的全部数据，空间用尽时停止复制",
  "the disk of {} is over its limit: {}; free space there, or lower fileReservedTime or commitLogBytesMax at the master":
    "{} 所在磁盘已超过上限：{}；请释放空间，或在主节点上调低 fileReservedTime 或 commitLogBytesMax",
  "this master began to serve without the record at {}, which its checkpoint named; check this disk, and whether a slave reports that it is ahead. A restart clears this finding":
    "此主节点开始服务时缺少检查点所记的位于 {} 的记录；请检查磁盘，以及是否有从节点报告自己超前。重启可清除此提示",
  "the commit log has every segment from {} on": "CommitLog 自 {} 起的日志段齐全",
  "this slave needs a NameServer and its master to compare them": "此从节点需要 NameServer 和主节点才能比较",
  "{}, but the master may have older ones; {}": "{}，但主节点可能有更早的日志段；{}",
  "{}; known peers: {}": "{}；已知的副本：{}",
  "fetching them from a replica that has them": "正在从存有它们的副本取回",
  "free disk space, so that they can be fetched": "请释放磁盘空间以便取回",
  "an Apache broker sends them only to an empty slave; start this one with an empty store":
    "Apache Broker 只向空的从节点发送这些数据；请以空存储启动此节点",
  "no running replica has them; start one that does, or restore the files and restart":
    "运行中的副本都没有这些数据；请启动存有它们的副本，或恢复文件后重启",
  "no replica has the segments from {} to {}, and none knows that they expired; if they are needed, restore the files. A restart clears this finding":
    "所有副本都没有从 {} 到 {} 的日志段，也没有它们已过期的记录；如有需要，请恢复文件。重启可清除此提示",
  "rebuilt {} damaged entries of {}/{} from the commit log": "已根据 CommitLog 重建 {1}/{2} 的 {0} 个损坏条目",
  "the compacted file for offsets {} of {}/{} is damaged or missing, and is being repaired; keep the other replicas running":
    "{1}/{2} 位点 {0} 的压缩文件已损坏或缺失，正在修复；请保持其他副本运行",
  "has no tieredStoreUrl": "未设置 tieredStoreUrl",
  "is configured for {}": "配置的是 {}",
  "cannot listen on haListenPort ({}), so slaves may be unable to follow; free that port, and restart this broker":
    "无法监听 haListenPort（{}），从节点可能无法复制；请释放该端口并重启此 Broker",
  "the group's history is in the tier {}, but this broker {}": "该组的历史数据在分层存储 {} 中，但此 Broker {}",
  "the group has uploaded to the tier {}, but this broker finds nothing there; mount its directory, or correct the endpoint. If the objects are gone for good, set tieredStoreUrl to a new prefix, and tieredStoreLeave={}":
    "该组已向分层存储 {} 上传过数据，但此 Broker 在那里没有找到任何内容；请挂载其目录，或修正服务地址。如果对象已永久丢失，请将 tieredStoreUrl 设为新的前缀，并设置 tieredStoreLeave={}",
  "tieredStoreLeave names the tier of tieredStoreUrl; remove one of the two keys":
    "tieredStoreLeave 与 tieredStoreUrl 指向同一个分层存储；请删除其中一项",
  "{}. That tier has {}, and consumers would skip those that are no longer on disk. Correct tieredStoreUrl, brokerClusterName or brokerName. To go on without that tier, or with a copy of it, set tieredStoreLeave={}":
    "{}。该分层存储有 {}，消费者会跳过已不在磁盘上的部分。请修正 tieredStoreUrl、brokerClusterName 或 brokerName。如需放弃该分层存储或改用其拷贝，请设置 tieredStoreLeave={}",
  "{}; give all replicas the same tieredStoreUrl, and restart it": "{}；请为所有副本设置相同的 tieredStoreUrl 并重启",
  "save the tables": "保存元数据表",
  "read the tables": "读取元数据表",
  "repair a record": "修复记录",
  "tiered storage: {}": "分层存储：{}",
  "this master's store is empty, but the tier has messages of this broker name. If this is a new group, set tieredStoreUrl to a prefix of its own. If that group has lost all its stores, empty {} and run `uringmq store restore -c FILE {}`":
    "此主节点的存储为空，但分层存储中有同名 Broker 的消息。如果这是新的组，请将 tieredStoreUrl 设为独立的前缀。如果该组的存储已全部丢失，请清空 {} 并运行 `uringmq store restore -c FILE {}`",
  "store {}: `uringmq store restore` has not finished; run it again":
    "存储 {}：`uringmq store restore` 尚未完成；请重新运行",
  "store {} is read-only, and has no manifest of this tier; empty it, and restore it again":
    "存储 {} 是只读的，且没有此分层存储的清单；请清空后重新恢复",
  "the group, from {}": "Broker 组，来自 {}",
  "this broker's configuration": "此 Broker 的配置",
  "the default": "默认值",
  "the last start; after a restart, {}": "上次启动时的值；重启后：{}",
  "has '{}', not NAME:RATE with a rate from 1 to {}": "中的“{=0}”不是 名称:速率（速率为 1 到 {1}）",
  "has a second rate in '{}'": "在“{=0}”中重复设置了速率",
  "has '{}', not a valid topic name: {}": "中的“{=0}”不是有效的主题名：{1}",
  "has '{}', not an IP address": "中的“{=0}”不是 IP 地址",
  "`TOPIC:RATE`, separated by `;`": "`主题:速率`，用 `;` 分隔",
  "has a comma in '{}'; separate the rates with ';'": "中的“{=0}”含有逗号：速率应以 ; 分隔",
  "has a rate without a user's name": "中有一个速率没有用户名",
  "`USER:RATE`, separated by `;`": "`用户:速率`，用 `;` 分隔",
  "`ADDRESS:RATE`, separated by `;`": "`地址:速率`，用 `;` 分隔",
  "has ',' in '{}': addresses are separated by ';'": "中的“{=0}”含有逗号：地址应以 ; 分隔",
  "has a blank or comment in '{}'": "中的“{=0}”含有空白或注释",
  "has '{}', which is a URL: give host:port": "中的“{=0}”是 URL：请填写 主机:端口",
  "has '{}', not [IPv6]:port": "中的“{=0}”不是 [IPv6]:端口",
  "has '{}', not an IPv6 address": "中的“{=0}”不是 IPv6 地址",
  "has '{}': an IPv6 address must be in brackets, [address]:port":
    "中的“{=0}”有误：IPv6 地址须加方括号，即 [地址]:端口",
  "has '{}' without a host": "中的“{=0}”缺少主机",
  "has '{}' without a port": "中的“{=0}”缺少端口",
  "has '{}' whose port is not 1 to 65535": "中的“{=0}”的端口不在 1 到 65535 之间",
  "has '{}', which is not ASCII: write host:port;host:port": "中的“{=0}”含有非 ASCII 字符：请写成 host:port;host:port",
  "has an empty address between two ';'": "在两个 ; 之间缺少地址",
  "`host:port`, separated by `;`": "`主机:端口`，用 `;` 分隔",
  "has '{}', not a number with s, m, h or d": "中的“{=0}”不是带 s、m、h 或 d 的数字",
  "has no level": "没有任何级别",
  "numbers with `s`, `m`, `h` or `d`, separated by spaces": "带 `s`、`m`、`h` 或 `d` 的数字，用空格分隔",
  "has '{}', not an hour from 00 to 23": "中的“{=0}”不是 00 到 23 的小时",
  "00 to 23, separated by `;`": "00 到 23，用 `;` 分隔",
  "names, separated by `;`": "名称，用 `;` 分隔",
  "has '{}', not a core or a range of cores like 0-3,5": "中的“{=0}”不是 CPU 核或 0-3,5 这样的范围",
  "a list like `0-3,5`": "列表，如 `0-3,5`",
  deleted: "已删除",
  "no response within {} s": "{} 秒内没有响应",
  "the connection is refused": "连接被拒绝",
  "no address is known": "没有已知的地址",
  "the master has no state log; it is Apache's broker, or has replicateState=false":
    "主节点没有状态日志；它是 Apache 的 Broker，或设置了 replicateState=false",
  "this slave has replicateState=false": "此从节点设置了 replicateState=false",
  "this slave polls the master's tables, so a failover can undo confirmed changes: {}":
    "此从节点轮询主节点的元数据表，故障转移可能撤销已确认的变更：{}",
  "the broker cannot reach its group": "该 Broker 无法访问其所在的组",
  "{} has the same address, {}": "{} 的地址与其相同，均为 {}",
  "still admits anyone. Once all nodes have --security and all clients have users and TLS, restart the nodes in turn without --insecure":
    "仍允许任何人访问。待所有节点都使用 --security、所有客户端都配置了用户和 TLS 后，请去掉 --insecure 并逐个重启节点",
  "{}: the certificate in {} expired at {}": "{}：{} 中的证书已于 {} 过期",
  "{}: the certificate in {} is not valid before {}": "{}：{} 中的证书在 {} 之前无效",
  "{}: the certificate in {} expires at {}": "{}：{} 中的证书将于 {} 过期",
  "keeps its former TLS files until it restarts, because {}": "在重启前继续使用原有的 TLS 文件，原因：{}",
  "{}. If uringmq admin secure made it, run uringmq admin replaceCa":
    "{}。如果它由 uringmq admin secure 生成，请运行 uringmq admin replaceCa",
  "{}. If uringmq admin secure made it, run uringmq admin renewCertificate":
    "{}。如果它由 uringmq admin secure 生成，请运行 uringmq admin renewCertificate",
  "its certificate is not valid for {}, so browsers and clients that verify that name refuse it. Run uringmq admin renewCertificate --dir DIR --addHosts {}":
    "其证书不包含 {}，验证该名称的浏览器和客户端会拒绝连接。请运行 uringmq admin renewCertificate --dir DIR --addHosts {}",
  "its certificates are valid until {}": "其证书有效期至 {}",
  "its certificates are valid until {}; it is signed by {}, and trusts {}": "其证书有效期至 {}；签发者为 {}，信任 {}",
  "a group that falls behind is never disabled; alert on its lag": "落后的消费组不会被禁用；请针对其积压设置告警",
  "the broker keeps no offsets for members that broadcast": "Broker 不为广播成员保存位点",
  "a group's offsets stay until the group or the topic is deleted": "消费组的位点会一直保留，直到该组或主题被删除",
  "consumers are limited only by their group's consume.rate": "消费者只受其消费组的 consume.rate 限制",
  "every producer's heartbeat is registered": "每个生产者的心跳都会被登记",
  "messageIndexEnable alone decides whether keys can be queried": "能否按键查询只由 messageIndexEnable 决定",
  "a filtered read skips a fixed number of messages": "带过滤的读取每次跳过的消息数是固定的",
  "consumers never get a message that the broker has not confirmed": "消费者不会收到 Broker 尚未确认的消息",
  "members are always told at once that their group has changed": "消费组变化时总是立即通知成员",
  "the broker always divides the queues among the members that ask it to": "只要成员请求，Broker 总会为它们分配队列",
  "a popped message is retried until it is acknowledged": "已 POP 的消息会一直重试，直到被确认",
  "a delay level is never turned into a timer": "延迟级别不会被转换为定时消息",
  "a timer that cannot be stored is retried, and never skipped": "无法存储的定时消息会重试，不会被跳过",
  "lags follow the subscriptions of a group's members": "积压按消费组成员的订阅计算",
  "asks for security, but is not applied; set it in the configuration file alone":
    "要求启用安全设置，但未生效；请只在配置文件中设置",
  "these options in JAVA_OPT or JAVA_OPT_EXT have no effect on this server: {}. It is no Java program; give keys in the configuration file, and limit a broker's memory with memoryLimitBytes":
    "JAVA_OPT 或 JAVA_OPT_EXT 中的这些选项对本服务器无效：{}。它不是 Java 程序；请在配置文件中设置配置项，并用 memoryLimitBytes 限制 Broker 的内存",
  "{} exists, so it stays the default in spite of -Duser.home": "{} 已存在，因此尽管设置了 -Duser.home，它仍是默认路径",
  "{} (topic {})": "{}（主题 {}）",
  "and more": "等",
  "many checks have not decided some transactions of the producer groups {}; look at their checkers":
    "生产者组 {} 的部分事务经多次回查仍未决；请检查其回查逻辑",
  "open transactions wait for a producer that can answer their checks, in the producer groups {}. Start a producer of the group, and let it send to that topic: a Java producer does not connect before its first send":
    "生产者组 {} 中有未结束的事务在等待能够应答回查的生产者。请启动该组的生产者，并让它向该主题发送消息：Java 生产者在首次发送之前不会连接",
  "open transactions wait for the gRPC producers on the hosts {}, which have no telemetry stream for their checks. Start or restart these producers: some clients do not open the stream again after their gateway has stopped. Behind nginx, raise grpc_read_timeout and client_body_timeout to 1h":
    "有未结束的事务在等待主机 {} 上的 gRPC 生产者，它们没有用于回查的 telemetry 流。请启动或重启这些生产者：有些客户端在其网关停止后不会重新打开该流。若位于 nginx 之后，请把 grpc_read_timeout 和 client_body_timeout 提高到 1h",
  "the commit log's disk has failed, and writes are stopped until a restart":
    "CommitLog 所在磁盘发生故障，重启之前不再写入",
  "the commit log's disk has stalled": "CommitLog 所在磁盘卡顿",
  "{} is on {}, which allocates new blocks for every write, so sends take longer; put the commit log on XFS or ext4":
    "{} 位于 {} 上，该文件系统每次写入都会分配新块，因此发送更慢；请把 CommitLog 放在 XFS 或 ext4 上",
  "{} has no effect, because {} is given": "{} 不起作用，因为已设置 {}",
  "{}: {} has no effect, because {} makes it {}": "{}：{} 不起作用，因为 {} 将其定为 {}",
  "the move of static topic {} to this broker was interrupted, so its new messages are not delivered. The broker finishes it once it can change the old leader's mapping; the last attempt failed: {}":
    "静态主题 {} 向本 Broker 的迁移被中断，因此其新消息无法投递。一旦能够修改原 Leader 的映射，Broker 就会完成迁移；上一次尝试失败：{}",
  "the topic is not static on {}": "该主题在 {} 上不是静态主题",
  "{} responded: {}": "{} 返回：{}",
  "add/alter attribute format is wrong: {}; write +key=value or -key; {}":
    "新增或修改属性的格式错误：{=0}；请写成 +key=value 或 -key；{1}",
  "delete attribute format is wrong: {}; write +key=value or -key; {}":
    "删除属性的格式错误：{=0}；请写成 +key=value 或 -key；{1}",
  "unsupported key: {}; {}": "不支持的属性：{=0}；{1}",
  "a topic takes {}, and a group takes {}": "主题可用 {}，消费组可用 {}",
  "failed to save the file {}": "保存文件 {} 失败",
  "failed to check for unconsumed messages that are about to expire": "检查即将过期的未消费消息失败",
  "failed to check open transactions": "回查未结束的事务失败",
  "failed to check or complete the commit log": "检查或补全 CommitLog 失败",
  "failed to copy what is older than this slave's log": "复制早于此从节点日志的数据失败",
  "failed to expire lite topics": "清理过期的轻量主题失败",
  "failed to forget expired deletions": "清理过期的删除记录失败",
  "failed to remove old timer log files": "删除旧的定时日志文件失败",
  "failed to record the ends of transactions": "记录事务的结束失败",
  "{} ({}); check the store's disk and directories before the next restart":
    "{}（{}）；请在下次重启前检查存储所在的磁盘和目录",
  "{} ({}); the broker keeps trying": "{}（{}）；Broker 会继续重试",
  "send them again ({}), or drop them ({})": "请重投（{=0}）或丢弃（{=1}）",
  "topic {} holds the most, {}; add space": "主题 {} 占用最多（{}）；请扩容",
  "group {} holds the most, {} of topic {}; add consumers, or skip its backlog ({})":
    "消费组 {0} 占用最多（主题 {2} 的 {1}）；请增加消费者，或跳过其堆积（{=3}）",
  "group {} has no members and holds the most, {} of topic {}; start it, skip its backlog ({}), or empty the topic for all its groups ({})":
    "消费组 {0} 没有成员，且占用最多（主题 {2} 的 {1}）；请启动它或跳过其堆积（{=3}），或为所有消费组清空该主题（{=4}）",
  "the dead letters of group {} hold the most, {}; {}": "消费组 {} 的死信占用最多（{}）；{}",
  "topic {} holds the most, {}; shorten its reserve.time, or limit it ({})":
    "主题 {0} 占用最多（{1}）；请缩短其 reserve.time，或设置上限（{=2}）",
  "topic {} has no consumer group and holds the most, {}; empty it ({}), or limit it ({})":
    "主题 {0} 没有消费组，且占用最多（{1}）；请清空（{=2}）或设置上限（{=3}）",
  "topic {} holds the most, {}; empty it ({}), or limit it ({})":
    "主题 {0} 占用最多（{1}）；请清空（{=2}）或设置上限（{=3}）",
  "no topic holds much of it; add space, or remove other files": "各主题的占用都不大；请扩容或删除其他文件",
  "its disk is {} % full; {}": "磁盘已使用 {} %；{}",
  "its disk is not known to be filling up": "未发现磁盘有写满的趋势",
  "less than {} minutes": "不到 {} 分钟",
  "about {} hours": "约 {} 小时",
  "about {} days": "约 {} 天",
  "at the last hour's rate, the disk fills up and sends are refused in {}":
    "按最近一小时的速率，距磁盘写满并拒绝发送还有 {}",
  "at the last day's rate, the disk fills up and sends are refused in {}":
    "按最近一天的速率，距磁盘写满并拒绝发送还有 {}",
  "{}; other groups with old dead letters: {}": "{}；另有 {} 个消费组存在长期未处理的死信",
  "group {} has had dead letters for {} days; {}{}": "消费组 {} 的死信已有 {} 天未处理；{}{}",
  "{}, or {}": "{}，或 {}",
  "{} is '{}'; {}, or -{} for no limit": "{0} 为 '{=1}'；{2}，或用 -{3} 取消限制",
  "failed to apply max.age or max.bytes": "无法应用 max.age 或 max.bytes",
  "failed to look for old dead letters": "无法检查长期未处理的死信",
  "failed to estimate when the disk will be full": "无法估计磁盘写满的时间",
  "failed to release or merge kept messages": "无法释放或合并保留的消息",
  "{} and others": "{} 等",
  "the disk is short of space, so sends to {}{} are refused; consume or purge those messages, or add space":
    "磁盘空间不足，已拒绝发往 {}{} 的消息；请消费或清空这些消息，或扩容",
  "a segment was deleted during the read; ask again": "读取期间有日志段被删除；请重试",
  "messages were lost from {} compacted files, whose names give their offsets; send them again, and then remove {}":
    "{} 个保留文件中的消息已丢失，文件名给出了其位点；请重新发送，然后删除 {}",
  "this master will hand over, delete segments early or refuse sends": "此主节点将移交角色、提前删除日志段或拒绝发送",
  "find what is owed": "查找未消费的消息",
  "add space, or let it delete consumed messages early with cleanFileForciblyEnable=auto":
    "请扩容，或设置 cleanFileForciblyEnable=auto 以提前删除已消费的消息",
  "is not a list of error, warn, info, debug, trace or module=level":
    "不是由 error、warn、info、debug、trace 或 module=level 组成的列表",
};
