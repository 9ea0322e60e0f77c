// The Chinese texts of the cluster's checks and the causes of lag.
// Each key is a format string of the Rust sources; scripts/translations.py lists those that are missing.
export const CHECKS = {
  "Unless a failover is under way, -n may name separate clusters. Do not merge them; check each by itself.":
    "除非正在故障切换，否则 -n 可能指向了不同的集群。请勿合并它们，应分别检查。",
  "{} at {}": "{}（{}）",
  "has no master, so it takes no messages": "没有主节点，无法写入消息",
  "Start its master. In controller mode, see getSyncStateSet.":
    "请启动主节点。Controller 模式下请查看 getSyncStateSet。",
  "NameServer {}": "NameServer {}",
  "no broker is registered": "没有已注册的 Broker",
  "knows {} of {} brokers": "共有 {1} 个 Broker，只有 {0} 个在此注册",
  "Check that it runs, that -n or NAMESRV_ADDR names it, and whether it needs --tls.":
    "请检查它是否在运行、-n 或 NAMESRV_ADDR 是否正确，以及是否需要 --tls。",
  "none is set": "未配置",
  "has two masters, {} and {}": "有两个 Master：{} 和 {}",
  "its tier": "分层存储",
  "its keys and access": "配置项和访问控制",
  "Use a user with Get on the cluster.": "请使用对集群有 Get 权限的用户。",
  "Clients connect to this address too: set brokerIP1 to one that they reach, and open the port.":
    "客户端也会连接此地址：请将 brokerIP1 设为客户端可达的地址，并开放端口。",
  "{}; give all replicas the same values": "{}；请为所有副本设置相同的值",
  "has no outsideAddress, unlike {}, so outside clients get its inside address":
    "未设置 outsideAddress（{} 已设置），外部客户端会得到其内部地址",
  "Set outsideAddress on every broker.": "请在每个 Broker 上设置 outsideAddress。",
  "brokers that are down": "已宕机的 Broker",
  "no NameServer lists them": "没有 NameServer 记录它们",
  "its messages cannot be read": "其消息无法读取",
  "its group has one replica less": "所在的组少了一个副本",
  "has been missing for {}, so {}": "已失联 {}，{}",
  "Start it again. If it is retired, run uringmq admin forgetBroker -b NAME.":
    "请重新启动它。如果已经下线，请运行 uringmq admin forgetBroker -b NAME。",
  "group {}: {}": "消费组 {}：{}",
  "consumer groups": "消费组",
  "it does not compare their members": "它不比较消费组的成员",
  "has {} of {} replicas in sync": "需要 {1} 个同步副本，目前只有 {0} 个",
  "Start its slaves, or wait until they have caught up. Until then, sends fail or have fewer copies.":
    "请启动从节点，或等待其追平。在此之前，发送会失败或副本数不足。",
  "its findings": "自检结果",
  "commit log directory {} is unavailable": "CommitLog 目录 {} 不可用",
  "Mount its disk again.": "请重新挂载其磁盘。",
  "Start or add consumers, keep the log longer, or delete the group if it is unused.":
    "请启动或增加消费者、延长日志保留时间，或删除不再使用的消费组。",
  "Free or add space. Sends resume by themselves.": "请释放或增加磁盘空间，写入会自动恢复。",
  "refuses sends because its disk is full": "磁盘已满，拒绝写入",
  "its topics": "其主题",
  "does not support dedup.window, so as master it stores resends to {}":
    "不支持 dedup.window，成为主节点后会重复存储发往 {} 的重发消息",
  "Replace it with UringMQ.": "请换用 UringMQ。",
  "{} lacks the last {} s ({} bytes)": "{} 缺少最近 {} 秒的数据（{} 字节）",
  "Until this is solved, no later segment is deleted, and a full disk refuses sends.":
    "问题解决前不会删除之后的日志段，磁盘写满后将拒绝发送。",
  "Check the network to the bucket, and whether a replica in sync is behind.":
    "请检查到存储桶的网络，以及是否有同步副本落后。",
  "Its findings or its log name the cause.": "原因见其自检结果或日志。",
  "the disk of {} is {} % full": "{} 所在磁盘已使用 {} %",
  "slave {} is {} bytes behind": "从节点 {} 落后 {} 字节",
  "Check the slave's disk, and the network between them.": "请检查从节点的磁盘以及主从之间的网络。",
  "clock, limits and keys": "时钟、资源限制和配置项",
  "only UringMQ reports them": "只有 UringMQ 会报告这些信息",
  "its clock is {} ms from this host's": "其时钟与本机相差 {} 毫秒",
  "Run NTP on both: timers, retries and searches by time depend on it.":
    "请在两台主机上运行 NTP：定时消息、重试和按时间查询都依赖时钟。",
  "may open {} files": "最多可打开 {} 个文件",
  "Raise ulimit -n, or LimitNOFILE in the unit: it bounds connections and open queues.":
    "请调高 ulimit -n 或 systemd 单元的 LimitNOFILE：它限制连接数和打开的队列数。",
  "Correct or remove the key.": "请修正或删除该配置项。",
  "Secure the cluster with uringmq admin secure, or keep other hosts out with a firewall.":
    "请用 uringmq admin secure 加固集群，或用防火墙隔离其他主机。",
  "any host can read, write and reconfigure everything": "任何主机都能读写消息并修改配置",
  "any user can read and write every topic": "任何用户都能读写所有主题",
  "any host can copy the log from the HA port": "任何主机都能从 HA 端口复制日志",
  "its policies": "权限策略",
  "Remove the entry with deleteAcl, and create the one that was meant.":
    "请用 deleteAcl 删除该条目，再创建正确的条目。",
  "it does not look for entries that can never match": "它不检查永远无法匹配的条目",
  "it does not show its configuration": "它不提供自己的配置",
  "any host can act as a broker and reconfigure it": "任何主机都能冒充 Broker 并修改其配置",
  "listens only on loopback, but its NameServer serves other hosts":
    "只监听回环地址，但其 NameServer 对其他主机提供服务",
  "If they are to reach it, secure it or set its bindAddress.":
    "如果这些主机需要访问它，请为它启用安全设置或设置 bindAddress。",
  "metricsPromExporterHost lets any host read the names of topics and groups":
    "metricsPromExporterHost 使任何主机都能读取主题和消费组的名称",
  "access is open: {}": "访问不受限：{}",
  "not checked: {}: {}": "未检查（{}）：{}",
  "differences between groups": "各组之间的差异",
  "its write permission": "写权限",
  "Copy from the group that is right with uringmq admin copyMetadata, or delete what is left over.":
    "请用 uringmq admin copyMetadata 从正确的组复制，或删除多余的内容。",
  "See uringmq admin drain -b NAME --status, or end it with --undo.":
    "请查看 uringmq admin drain -b NAME --status，或用 --undo 取消。",
  "is draining, so it takes no messages": "正在排空，不接收新消息",
  "no broker group takes sends": "没有 Broker 组接收新消息",
  "Copy them to another group with uringmq admin copyMetadata, or let this one take sends.":
    "请用 uringmq admin copyMetadata 将它们复制到其他组，或恢复该组的写权限。",
  "no group takes sends to its topics {}": "没有 Broker 组接收其主题 {} 的新消息",
  "{}, but several take sends to {}": "{}，但有多个组接收 {} 的消息",
  "differs from {}: {}": "与 {} 不一致：{}",
  "List every NameServer in the namesrvAddr of every broker.": "请在每个 Broker 的 namesrvAddr 中列出所有 NameServer。",
  "Start its node. If that is lost, start an empty one at the same address, or run uringmq admin replaceNode.":
    "请启动其节点。如果节点已丢失，请在同一地址启动一个空节点，或运行 uringmq admin replaceNode。",
  "replica {} is down": "副本 {} 已停止",
  "Brokers register with a node within seconds. If this stays, read that node's log.":
    "Broker 会在几秒内向节点注册。如果一直如此，请查看该节点的日志。",
  "its brokers cannot probe them": "该组的 Broker 无法探测它们",
  "controllers and further NameServers": "控制器和其他 NameServer",
  "Start it. If it is retired, remove it from the brokers' namesrvAddr.":
    "请启动它。如果已经下线，请将其从各 Broker 的 namesrvAddr 中删除。",
  "knows {} of {} replicas of {}": "{2} 有 {1} 个副本，只有 {0} 个在此注册",
  "Start it, and a majority of its peers. If it is retired, run uringmq admin removeController.":
    "请启动它以及多数 Controller。如果已经下线，请运行 uringmq admin removeController。",
  "controller {}": "控制器 {}",
  "is unknown to its controllers, so it cannot fail over": "未在 Controller 注册，无法故障切换",
  "Read its brokers' logs.": "请查看该组 Broker 的日志。",
  "its controllers have no leader, so it cannot fail over": "Controller 没有 Leader，无法故障切换",
  "Start a majority of the controllers.": "请启动多数 Controller。",
  "the SyncStateSet": "SyncStateSet",
  "no controller lists it": "无法从控制器获取",
  "has one controller, and cannot fail over without it": "只有一个 Controller，它宕机后无法故障切换",
  "has two controllers, and cannot fail over without both": "只有两个 Controller，任一宕机后都无法故障切换",
  "has an even number of controllers, so one of them adds no fault tolerance":
    "Controller 数量为偶数，其中一个不会提高容错能力",
  "Such nodes stop copying at the end of a segment. Start each that differs from the master with an empty --dir and without that key.":
    "这样的节点会在段末尾停止复制。请用空的 --dir 启动每个与主节点不同的节点，并且不要设置该配置项。",
  "Give a group three or five nodes; see uringmq admin addNode.":
    "请为每组部署三个或五个节点；参见 uringmq admin addNode。",
  "Run three or five controllers; see uringmq admin addController.":
    "请运行三个或五个 Controller；参见 uringmq admin addController。",
  "does not serve the brokers: {}": "无法为 Broker 提供服务：{}",
  "replica {} was replaced; remove its id with {}": "副本 {} 已被替换；请用 {} 删除其 ID",
  "replica {} is down; start it, or if it is retired, run {}": "副本 {} 已宕机；请启动它，如果已经下线，请运行 {}",
  "replica {} runs, but does not serve": "副本 {} 正在运行，但未提供服务",
  "Wait until it has started, or read its log.": "请等待其启动完成，或查看其日志。",
  "replica {} is outside the SyncStateSet, so it cannot be elected": "副本 {} 不在 SyncStateSet 中，无法当选主节点",
  "Wait until it has caught up, or read its log.": "请等待其追平，或查看其日志。",
  "Give all members the same topics and filters, or use separate groups. Until then, queues are left unread or messages are skipped.":
    "请让所有成员使用相同的主题和过滤条件，或拆分消费组。否则会有队列无人消费或消息被跳过。",
  "Give each consumer its own instanceName.": "请为每个消费者设置不同的 instanceName。",
  "Correct or stop the refused members. To change the group's subscriptions, stop all of its other members.":
    "请修正或停止被拒绝的成员。如需更改消费组的订阅关系，请停止其余所有成员。",
  "Once the members agree, resetOffsetByTime delivers these messages, and repeats the others.":
    "订阅关系一致后，可用 resetOffsetByTime 投递这些消息，其他消息会重复投递。",
  "A member takes the reset with its next pull. Restart one that stays stuck.":
    "重置在成员下次拉取时生效。请重启一直卡住的成员。",
  "Raise it with updateSubGroup --attributes +consume.rate=N, or remove it with --attributes=-consume.rate. More consumers will not help.":
    "请用 updateSubGroup --attributes +consume.rate=N 调高，或用 --attributes=-consume.rate 取消限速。增加消费者没有作用。",
  "Read the broker's log.": "请查看 Broker 的日志。",
  "Consuming is disabled for the group.": "该消费组已被禁止消费。",
  "Enable it with updateSubGroup -s true.": "请用 updateSubGroup -s true 启用。",
  "No consumer of the group is connected.": "该消费组没有消费者在线。",
  "Start its consumers, and check their NameServer address and group name.":
    "请启动消费者，并检查其 NameServer 地址和消费组名称。",
  "The group has pulled from {} on {}, and has no offsets there, so its lag is unknown.":
    "该消费组拉取过 {1} 上的 {0}，但没有位点，因此堆积量未知。",
  "Unless it broadcasts, its consumers stopped before their first commit, and will start again where they began.":
    "如果不是广播消费，说明消费者在首次提交位点前就停止了，将从原来的起点重新开始。",
  "{} on {} is not readable.": "{1} 上的 {0} 不可读。",
  "Allow reading with updateTopicPerm -p 6.": "请用 updateTopicPerm -p 6 允许读取。",
  "The group is forbidden to read {} on {}.": "该消费组被禁止读取 {1} 上的 {0}。",
  "Allow it again with uringmq admin allowReading -g GROUP -t TOPIC.":
    "请用 uringmq admin allowReading -g GROUP -t TOPIC 解除禁止。",
  "Queue{} {} of {} on {}: {}.": "{3} 上的 {2} 的队列 {1}：{4}。",
  "{} on {} gets {} messages per second, and the group consumes {}.":
    "{1} 上的 {0} 每秒写入 {2} 条消息，而该消费组每秒消费 {3} 条。",
  "Add consumer threads, or members up to the number of queues.": "请增加消费线程，或增加成员（不超过队列数）。",
  "hidden from consumers, because readQueueNums is {}": "readQueueNums 为 {}，消费者看不到这些队列",
  "Raise it with updateTopic -r until these queues are consumed.": "请用 updateTopic -r 调大，直到这些队列消费完毕。",
  "locked by {}, which is not a member of the group": "被 {=0} 锁定，而它不是该消费组的成员",
  "By default, the lock expires a minute after its last renewal. If it does not, stop that client.":
    "默认情况下，锁在最后一次续期一分钟后过期。如果没有过期，请停止该客户端。",
  "locked by {}, and the next message has waited {}": "被 {=0} 锁定，下一条消息已等待 {1}",
  "That member consumes in order, so one slow or failing message holds up the queue. Read its log.":
    "该成员按顺序消费，一条处理缓慢或失败的消息就会阻塞队列。请查看其日志。",
  "{} has pulled a message that is {} old and not committed": "{} 拉取的一条消息已存在 {}，仍未提交",
  "a client": "某个客户端",
  "The consumer is catching up, or is stuck if the committed offset stands still. See consumerStatus -s.":
    "消费者正在追赶进度；如果消费位点不动，则已卡住。请查看 consumerStatus -s。",
  "no consumer is pulling": "无人拉取",
  "Check that the members have different client ids, the same subscriptions and the same allocation strategy.":
    "请确认各成员的客户端 ID 不同，且订阅关系和队列分配策略相同。",
  "the failures on {} are not fully counted: {}": "{} 上的失败统计不完整：{}",
  "Read the consumers' log. They fail these messages, or do not acknowledge them in time.":
    "请查看消费者日志。消费者处理这些消息失败，或没有及时确认。",
  "The group failed {} % of its deliveries in the last minute.": "最近一分钟，该消费组有 {} % 的投递失败。",
  "Messages that wait for a retry: {}.": "等待重试的消息：{} 条。",
  "They become dead letters after the group's last retry.": "重试次数用尽后，这些消息将成为死信。",
  "Dead letters that were not redriven: {}.": "未重投的死信：{} 条。",
  "See them with uringmq admin dlq list. Once the cause is fixed, send them again with dlq redrive.":
    "可用 uringmq admin dlq list 查看。修复原因后，用 dlq redrive 重投。",
  "its NameServer is not that of a node": "其 NameServer 不属于任何节点",
  "whether each of their servers is ready, registered and in sync": "各服务是否就绪、已注册并保持同步",
  "links between the nodes are broken": "节点之间有链路不通",
  "Start its node, or restore its network. If the node is lost, start an empty one at the same address, or run uringmq admin replaceNode.":
    "请启动其节点，或恢复其网络。如果节点已丢失，请在同一地址启动一个空节点，或运行 uringmq admin replaceNode。",
  "Let the nodes reach these ports of that host. If no firewall is in the way, the log of its node says what it waits for.":
    "请允许各节点访问该主机的这些端口。如果没有防火墙阻挡，其节点的日志会说明它在等待什么。",
  "Check the firewall and the routes of that host.": "请检查该主机的防火墙和路由。",
  "Check the firewalls and the routes of both hosts, and the network between them.":
    "请检查两台主机的防火墙和路由，以及它们之间的网络。",
  "Check the DNS records, and /etc/resolv.conf where the lookup fails. Until then, a node that restarts may not find its peers.":
    "请检查 DNS 记录，以及解析失败的主机上的 /etc/resolv.conf。在此之前，重启的节点可能找不到其他节点。",
  "its peers": "同组的其他节点",
  "its name does not resolve on {} (DNS, port 53): {}": "{} 无法解析其名称（DNS，端口 53）：{}",
  "{} cannot be reached from {}: {}": "{1} 无法访问 {0}：{2}",
  "cannot resolve {} (DNS, port 53): {}": "无法解析 {} 的名称（DNS，端口 53）：{}",
  "cannot reach port {} of {}: {}": "无法访问 {1} 的端口 {0}：{2}",
  "{} cannot resolve {} (DNS, port 53): {}": "{} 无法解析 {} 的名称（DNS，端口 53）：{}",
  "{} cannot reach {}: {}": "{} 无法访问 {}：{}",
  "nodes {} and {}": "节点 {} 和 {}",
  "its links to its peers": "它到其他节点的链路",
  "port {}": "端口 {}",
  "its peers are configured with other ports": "其他节点配置了不同的端口",
  "node {}": "节点 {}",
  "the users of its nodes": "节点使用的用户",
  "the nodes' old password is still valid: it signs as {}, and also accepts {}":
    "节点的旧密码仍然有效：它以 {} 的身份签名，同时也接受 {}",
  "Copy the newest security.conf to every host, and restart the nodes in turn. Then delete each user that they no longer sign as, with uringmq admin deleteUser.":
    "请把最新的 security.conf 复制到每台主机，并依次重启节点。然后用 uringmq admin deleteUser 删除节点不再使用的用户。",
  "has topics that a send seems to have created, and that another group lacks: {}":
    "有些主题似乎是发送消息时自动创建的，而其他组没有：{}",
  "Put each on all groups with uringmq admin copyMetadata -t TOPIC. To keep one here, give it another number of queues.":
    "请用 uringmq admin copyMetadata -t TOPIC 把它们复制到所有组。如果要让主题只留在此组，请修改它的队列数。",
  "Start those nodes. If they are lost for good, start empty ones under the same names, each with a file acceptLoss in its --dir. For other names, stop the remaining nodes, delete their node.json, start all with the new --peers, and run uringmq admin electMaster HOST for a host that has the data. What only the lost hosts had is then gone.":
    "请启动这些节点。如果它们已永久丢失，请用相同的名称启动空节点，并在各自的 --dir 中创建文件 acceptLoss。如果要使用其他名称，请停止剩余节点，删除它们的 node.json，用新的 --peers 启动所有节点，再对有数据的主机运行 uringmq admin electMaster HOST。只存在于丢失主机上的数据将无法恢复。",
  "{} of {} are down, so the others have no majority, and take no sends":
    "{1} 个节点中有 {0} 个已停止，其余节点不足半数，无法写入消息",
  "nodes {}": "节点 {}",
  "has no master, because its controllers wait for the former replicas {}": "没有主节点，因为控制器在等待原来的副本 {}",
  "If those are lost for good, run uringmq admin electMaster HOST for the host that has the newest data. What only they had is then gone.":
    "如果它们已永久丢失，请对数据最新的主机运行 uringmq admin electMaster HOST。只存在于这些副本上的数据将无法恢复。",
  "runs, but waits: {}": "正在运行，但仍在等待：{}",
  "Add space, remove other files, or free what holds the most: see diskBytes in uringmq admin top. By default, sends are refused from 90 %.":
    "请扩容、删除其他文件，或释放占用最多的主题：见 uringmq admin top 的 diskBytes。默认在 90 % 时拒绝发送。",
};
