/// What a replica answers when another one asks about the succession of its group.
package struct SuccessionAnswer: Hashable, Sendable {
  package var group: GroupID
  package var node: NodeID
  package var succession: GroupSuccession = GroupSuccession()
  /// The members that the replica has just heard.
  package var connected: [NodeID] = []
  /// Whether the replica has finished the check at its own start.
  package var hasAsked: Bool = false
  /// The end of the replica's log; zero if it is unknown, or the replica could not be forced.
  package var last: EntryID = .zero

  package init(group: GroupID, node: NodeID) {
    self.group = group
    self.node = node
  }

  package var isFenced: Bool { succession.successor(of: group) != nil }

  /// What the holder of a barred or revoked key hears. It gets addresses only after a failover, because it must then confirm
  /// where the successor is, and send its clients there.
  package var forFormerMember: SuccessionAnswer {
    var answer = self
    answer.connected = []
    if !succession.hasForcing { answer.succession = succession.withoutAddresses }
    return answer
  }

  /// Whether a member of `asker` believes this answer.
  package func isCredible(at address: String, to asker: GroupID) -> Bool {
    group == asker || !succession.isMisplaced(group, at: address)
  }
}

/// Decides whom a member asks about the succession of its group, and whether it may serve clients.
///
/// A member believes only the answers at addresses that its family has listed, never a caller. A copy in a drill has the same
/// directory and key as its original, but nobody calls it.
///
/// A fenced member gives up its leadership and its connections, so the other members ask it, and are fenced too. It
/// ends its open calls, but still answers health checks and `status`. It serves again only if the successor turns out
/// to come from a removed member. Only clients wait for the check at a start; Raft does not.
package struct MemberFence: Sendable {
  /// A member of a superseded group that has not heard of that.
  package struct Straggler: Hashable, Sendable {
    package let group: GroupID
    package let address: String
  }

  private struct Contact {
    var due: Duration = .zero
    /// When the question that is under way was sent.
    var asked: Duration?
    /// Whether it has answered since Raft last lacked a connection to it.
    var isSettled: Bool = false
    /// The superseded group for which it has answered unfenced, and how often in a row.
    var straggling: (group: GroupID, count: Int)?
  }

  private struct Check {
    let deadline: Duration
    var awaited: Set<String>
  }

  /// How often to call `tick`.
  package static let tickInterval: Duration = .milliseconds(200)
  /// A process that has stood still for so long may have been replaced meanwhile, and asks as it does at its start.
  private static let longestPause: Duration = .seconds(2)
  /// Between questions to a member of the own group that has no connection.
  private static let memberInterval: Duration = .milliseconds(500)
  /// Between all other questions.
  private static let formerInterval: Duration = .seconds(5)
  /// A former member gets so many questions' time to fence itself.
  private static let stragglerAnswers: Int = 8
  /// How long a client's refusal raises an alarm. Machines try again more often.
  private static let refusalMemory: Duration = .seconds(120)

  package let group: GroupID
  package private(set) var succession: GroupSuccession
  /// The group that serves in place of this one; `nil` unless this member is fenced.
  package private(set) var successor: GroupSuccession.Record?

  private let directory: DirectoryID
  private var members: GroupMembers
  private let checkTime: Duration
  private var contacts: [String: Contact] = [:]
  private var check: Check?
  private var lastTick: Duration?
  private var skipsCheck: Bool
  private var lastRefusal: Duration?

  /// - Parameters:
  ///   - checkTime: how long clients wait for the answers at a start.
  ///   - hasJustAsked: whether the group was forced at this start, which has asked everybody.
  package init(
    of directory: DirectoryID, in members: GroupMembers, saved: GroupSuccession, checkTime: Duration,
    hasJustAsked: Bool = false
  ) {
    group = members.group
    succession = saved.withoutUnfinishedForcing(by: directory, of: members.group)
    self.directory = directory
    self.members = members
    self.checkTime = checkTime
    skipsCheck = hasJustAsked
    follow(members)
  }

  package var standing: GroupStanding { GroupStanding(group: group, succession: succession) }

  /// Whether another member knows that the group has removed this one.
  package var isRemoved: Bool {
    succession[group]?.hasRemoved(directory.mark, after: members.version) ?? false
  }

  package var stragglers: [Straggler] {
    guard successor == nil else { return [] }
    return contacts.sorted { $0.key < $1.key }.compactMap { address, contact in
      guard let (group, count) = contact.straggling, count >= Self.stragglerAnswers else { return nil }
      return Straggler(group: group, address: address)
    }
  }

  /// The successor for which a client with this memory refuses the group. Any token can claim one, so that never fences.
  package mutating func successor(knownTo client: GroupSuccession, now: Duration) -> GroupID? {
    var memory = client
    memory.learn(from: standing)
    let claimed = memory.successor(of: group)?.group
    if claimed != nil { lastRefusal = now }
    return claimed
  }

  /// Whether clients have lately refused the group for a successor of which this member has not heard.
  package func isRefused(now: Duration) -> Bool {
    successor == nil && lastRefusal.map { now - $0 < Self.refusalMemory } == true
  }

  /// Whether clients have to wait, because this member does not know yet if it is fenced.
  package func holdsClients(now: Duration) -> Bool {
    guard successor == nil, !contacts.isEmpty, !skipsCheck else { return false }
    return hasPaused(now: now) || check.map { now < $0.deadline } ?? false
  }

  /// Takes the committed members, with the addresses in use.
  package mutating func follow(_ members: GroupMembers) {
    // A survivor may replay the lists of its former group.
    guard members.group == group else { return }
    self.members = members
    succession.note(members)
    review()
  }

  /// - Parameter connected: the members with which Raft has a connection. One that is fenced ends it.
  /// - Returns: the addresses to ask now. Pass each result to `hear`.
  package mutating func tick(connected: [NodeID], now: Duration) -> [String] {
    if hasPaused(now: now), !skipsCheck, !contacts.isEmpty {
      contacts = contacts.mapValues { _ in Contact() }
      check = Check(deadline: now + checkTime, awaited: Set(contacts.keys))
    }
    skipsCheck = false
    lastTick = now
    let linked: [String] = connected.compactMap { members[$0]?.address }
    var due: [String] = []
    for (address, contact) in contacts.sorted(by: { $0.key < $1.key }) {
      let isLinked = linked.contains(address)
      if !isLinked { contacts[address]?.isSettled = false }
      guard contact.asked == nil, now >= contact.due, !(isLinked && contact.isSettled) else { continue }
      contacts[address]?.asked = now
      due.append(address)
    }
    return due
  }

  /// - Parameters:
  ///   - answer: `nil` if the question has failed.
  ///   - asked: the time of the `tick` that has returned the address.
  package mutating func hear(_ answer: SuccessionAnswer?, at address: String, asked: Duration, now: Duration)
  {
    if let answer, answer.isCredible(at: address, to: group), succession.isRelated(to: answer.succession) {
      succession.merge(answer.succession, keeping: group)
      review()
    }
    // A question from before a pause proves nothing about the time since.
    guard var contact = contacts[address], contact.asked == asked else { return }
    contact.asked = nil
    contact.isSettled = answer != nil
    if let answer, !answer.isFenced, succession.successor(of: answer.group)?.group == group {
      contact.straggling = (answer.group, (contact.straggling?.count ?? 0) + 1)
    } else {
      contact.straggling = nil
    }
    let isMember = successor == nil && members.members.contains { $0.address == address }
    let isCounting = contact.straggling.map { $0.count < Self.stragglerAnswers } ?? false
    contact.due = now + (isMember || isCounting ? Self.memberInterval : Self.formerInterval)
    contacts[address] = contact
    check?.awaited.remove(address)
    // The group serves through that member anyway, so waiting for a silent one would protect nobody.
    let isServing = answer?.group == group && answer?.hasAsked == true
    if isServing || check?.awaited.isEmpty == true { check = nil }
  }

  /// Answers another replica. A caller of an unknown group may be a successor, so all contacts are due.
  package mutating func answer(
    to caller: GroupID, as node: NodeID, connected: [NodeID], now: Duration
  ) -> SuccessionAnswer {
    if succession[caller] == nil {
      for address in Array(contacts.keys) { contacts[address]?.due = .zero }
    }
    var answer = SuccessionAnswer(group: group, node: node)
    answer.succession = succession
    answer.connected = connected
    answer.hasAsked = !holdsClients(now: now)
    return answer
  }

  private func hasPaused(now: Duration) -> Bool { lastTick.map { now - $0 > Self.longestPause } ?? true }

  private mutating func review() {
    successor = succession.successor(of: group)
    let addresses = succession.contacts(of: directory, in: members)
    contacts = Dictionary(uniqueKeysWithValues: addresses.map { ($0, contacts[$0] ?? Contact()) })
  }
}

extension GroupSuccession {
  /// The addresses at which a member looks for the other groups of its family, each once.
  package func contacts(of directory: DirectoryID, in members: GroupMembers) -> [String] {
    let family = self[members.group]?.family
    let others = records.filter { $0.family == family }.flatMap(\.members).filter {
      $0.mark != directory.mark
    }
    let useless = ["", AddressOverride.unknownAddress, members[directory]?.address ?? ""]
    return Set(others.map(\.address)).subtracting(useless).sorted()
  }

  /// Whether a forced group answers at the address of a former member that it does not continue. It is then a copy in a drill,
  /// which only claims the address of its original.
  package func isMisplaced(_ group: GroupID, at address: String) -> Bool {
    guard let own = self[group], own.forcing != nil else { return false }
    let survivors = ancestry(of: own).compactMap(\.forcing?.survivor)
    let wanted = address.lowercased()
    let holders = records.flatMap(\.members).filter { $0.address.lowercased() == wanted }
    let isOwn = holders.contains { own.members.contains($0) || survivors.contains($0.mark) }
    return !holders.isEmpty && !isOwn
  }

  /// A survivor saves its new group before its log has it. After a crash between the two, that group does not exist.
  package func withoutUnfinishedForcing(by directory: DirectoryID, of group: GroupID) -> GroupSuccession {
    let generation = self[group]?.rank.generation ?? 0
    return GroupSuccession(
      records: records.filter { $0.forcing?.survivor != directory.mark || $0.rank.generation <= generation })
  }

  /// Counts the log entries that a fenced member has, and its successor lacks. The entry of an election holds no data, and
  /// does not count.
  /// - Parameters:
  ///   - last: the end of the member's log.
  ///   - epochs: those of the member's state.
  ///   - term: the term in which the member leads, if it does.
  package func entries(onlyIn group: GroupID, last: LogIndex, epochs: EpochHistory, leading term: Term? = nil)
    -> UInt64
  {
    guard let own = self[group], let successor = successor(of: group) else { return 0 }
    let theirs = ancestry(of: successor)
    var elections: [LogIndex] = epochs.epochs.map(\.start)
    // A leader that is fenced at once has not applied the entry of its election.
    if let term, let newest = epochs.epochs.last, newest.term < term, newest.start < last {
      elections.append(last)
    }
    func writes(after start: LogIndex, through end: LogIndex) -> UInt64 {
      guard start < end else { return 0 }
      return (end - start) - UInt64(elections.count { $0 > start && $0 <= end })
    }
    var end = last
    var count: UInt64 = 0
    for record in ancestry(of: own) {
      if theirs.contains(record) {
        guard let fork = theirs.first(where: { $0.forcing?.former == record.group })?.forcing else { break }
        // The survivor's last entries may never have been committed. A later leader has replaced them then.
        let replaced = epochs.epochs.first { $0.term > fork.last.term }?.start.rawValue ?? .max
        let shared = LogIndex(min(fork.last.index.rawValue, max(replaced, 1) - 1))
        return count &+ writes(after: shared, through: end)
      }
      guard let forcing = record.forcing else { break }
      // The log stays where it is if the disk had no room to skip the gap.
      let start = end >= forcing.start ? forcing.start : min(end, forcing.last.index)
      // The numbers come from peers.
      count &+= writes(after: start, through: end)
      end = forcing.last.index
    }
    return count
  }
}

extension GroupSuccession.Record {
  /// Where clients find the group.
  package var addressList: AddressList {
    let unnamed = DirectoryID(high: 0, low: 0)
    let listed = members.map { GroupMember(node: .none, directory: unnamed, address: $0.address) }
    return AddressList(group: group, members: listed, announcement: Announcement(value: []))
  }

  /// The group's id and where its members are, for messages.
  package var location: String {
    let addresses = members.map(\.address).filter { !$0.isEmpty }
    return addresses.isEmpty ? "group \(group)" : "group \(group) at \(addresses.joined(separator: ", "))"
  }
}
