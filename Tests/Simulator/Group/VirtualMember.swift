import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// One member of a simulated group: its files, and the process that runs on them.
struct VirtualMember {
  /// Which files are in the member's directory.
  enum Files {
    /// Those that it has written.
    case own
    /// None: its disk was lost.
    case none
    /// Its own as they were some time ago. Others may have noticed.
    case older(isRefused: Bool)
  }

  /// What a replica is to the group.
  enum Standing {
    case member
    /// Its group has told it so, and it is silent.
    case removed
    /// Its directory is empty, and it waits until the group takes it in.
    case waiting
  }

  let id: NodeID
  /// The id of its directory.
  let directory: DirectoryID
  var standing = Standing.member
  /// Processes with lower numbers had another directory.
  var firstProcess: UInt64 = 0
  let clock = VirtualClock()
  var disk: VirtualDisk
  var files = Files.own
  /// The member's own files while others are in their place.
  var original: VirtualDisk?
  /// A copy of its files that somebody made.
  var backup: VirtualDisk?
  /// `nil` while it is down.
  var process: VirtualProcess?
  var links: VirtualLinks?
  var peers: VirtualPeers?
  /// What its state's engine holds.
  var state: EngineImage?
  /// The views of its state. Only a group with packs watches them.
  var views = OpenViews()
  /// Where its state is.
  var statePath = ""
  /// Where a state is that another program has changed, or a copy of such a state.
  var alteredPaths: Set<String> = []
  var isAltered: Bool { alteredPaths.contains(statePath) }
  /// Whether it has asked for a copy of the group's state.
  var awaitsCopy = false
  /// The last entry at which its state was compared with others.
  var checked = LogIndex.zero
  /// The speed of its clock, in thousandths of the true one.
  var speed = 1000

  init(id: NodeID, directory: DirectoryID, disk: VirtualDisk) {
    (self.id, self.directory, self.disk) = (id, directory, disk)
  }

  /// Whether its directory has everything that it has promised.
  var isWhole: Bool { original == nil }
  /// Which state its log names; `nil` while it is down.
  var stateRecord: StateRecord? { process?.replica.status.state.withLock { $0 } }
  var leads: Bool { process?.replica.status.raft.role == .leader }

  /// What the process says of itself; `nil` while it is down.
  var hello: PeerHello? {
    guard let held = process?.replica.status.held else { return nil }
    return peers?.hello(held: held)
  }

  /// Whether the disk with the member's own files has synced an entry.
  func hasSynced(_ payload: [UInt8], at index: LogIndex) -> Bool {
    (original ?? disk).hasSynced(payload, at: index)
  }

  /// Puts a disk with other files in the place of the member's own.
  mutating func replaceDisk(by other: VirtualDisk, _ files: Files) {
    original = original ?? disk
    (disk, self.files) = (other, files)
    disk.run(on: clock)
  }

  /// Puts the member's own files back, on a disk that is well.
  mutating func restoreDisk() {
    if let original { disk = original }
    disk.heal()
    (original, files) = (nil, .own)
  }
}

/// Whom one process takes for a member of its group. Another process greets it first, and counts from then on.
struct VirtualPeers {
  private var own: PeerHello
  private var roster: PeerRoster
  /// The last process of each member that was admitted.
  private var admitted: [UInt64]
  /// What each member has told this process that it promised.
  private(set) var told: [Promise]

  init(_ own: PeerHello, members: Int) {
    (self.own, roster) = (own, PeerRoster(own))
    (admitted, told) = (Array(repeating: 0, count: members), Array(repeating: .none, count: members))
  }

  func hello(held: Promise) -> PeerHello {
    var hello = own
    (hello.held, hello.heard) = (held, roster.heard)
    return hello
  }

  /// Whether messages of that process count. Those of an earlier one of the member may still be under way.
  func knows(_ process: UInt64, of member: Int) -> Bool { process <= admitted[member] }

  /// The group has other members. Who is none any more has to greet again.
  mutating func follow(_ group: GroupMembers) {
    own.group = group
    roster.follow(group)
    for member in admitted.indices where group[NodeID(UInt64(member) + 1)] == nil { admitted[member] = 0 }
  }

  /// - Returns: whether it is a member from now on.
  mutating func admit(_ hello: PeerHello, as member: Int) throws(PeerRefusal) -> Bool {
    guard try roster.receive(hello) == .member else { return false }
    admitted[member] = hello.process
    return true
  }

  mutating func heard(_ promise: Promise, from member: Int) {
    roster.heard(promise, from: NodeID(UInt64(member) + 1))
    told[member] = max(told[member], promise)
  }
}
