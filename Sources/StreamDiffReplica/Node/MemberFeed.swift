import StreamDiffCore
import StreamDiffStorage

/// Sends entries to the other members: recent ones from memory, earlier ones once the `LagReader` has read them.
final class MemberFeed {
  let links: any PeerLinks
  private let reader: LagReader
  /// Where the sections of the log begin that are being read.
  private var sections: [LogIndex] = []
  /// Bytes of log up to which a member receives them without a look for a cheaper way: twice as many after each look.
  private var cheapBytes: [NodeID: UInt64] = [:]
  private let firstCheapBytes: UInt64
  /// Bytes that are read at a time to estimate a difference.
  private static let sectionBytes = 4 << 20

  init(_ links: any PeerLinks, reader: LagReader, cheapLogBytes: UInt64) {
    (self.links, self.reader, firstCheapBytes) = (links, reader, cheapLogBytes)
  }

  /// The first entry that is being read: the log has to keep it.
  var firstRead: LogIndex? { sections.min() }

  /// Keeps what the next start needs to know of old segments.
  func write(_ maps: [SegmentMap]) { if !maps.isEmpty { reader.write(maps) } }

  /// Sends the messages of `ready`, and the entries that it asks for.
  func send(_ ready: Ready, from log: NodeLog, _ raft: inout RaftCore, _ now: Duration) {
    var messages = ready.messages
    for append in ready.appends {
      let (previous, limit) = (append.previous.index, append.maximumBytes)
      if let entries = log.recentEntries(after: previous, maximumBytes: limit) {
        if let message = Self.message(append, entries, &raft, now) { messages.append(message) }
      } else if previous + 1 >= log.disk.firstIndex,
        let section = log.disk.section(from: previous + 1, maximumBytes: limit)
      {
        sections.append(section.first)
        reader.add(LagReader.Request(append: append, section: section))
        estimate(for: append.to, from: section.first, in: log.disk)
      } else {
        raft.dropped(append, now: now)
      }
    }
    if !messages.isEmpty { links.send(messages) }
  }

  /// Finds out what a member would receive instead of all the log that it lacks, if that is much.
  private func estimate(for member: NodeID, from first: LogIndex, in log: WriteAheadLog) {
    let logBytes = log.retainedBytes(from: first)
    guard logBytes > cheapBytes[member, default: firstCheapBytes] else { return }
    cheapBytes[member] = 2 * logBytes
    var (parts, next): ([LogSection], LogIndex) = ([], first)
    while next <= log.lastIndex, let part = log.section(from: next, maximumBytes: Self.sectionBytes) {
      parts.append(part.whole)
      next = part.end
    }
    sections.append(first)
    reader.add(LagReader.Estimation(member: member, sections: parts, first: first))
  }

  /// Has a member take what differs if that is cheaper than the log that it lacks by now.
  func choose(
    _ estimation: LagReader.Estimation, from log: WriteAheadLog, _ raft: inout RaftCore,
    _ status: ReplicaStatus, _ now: Duration
  ) {
    if let position = sections.firstIndex(of: estimation.first) { sections.remove(at: position) }
    let match = status.peers.first { $0.id == estimation.member }?.match ?? .zero
    let logBytes = log.retainedBytes(from: max(match + 1, estimation.first))
    let canSpare = status.outlook(now: now).canSpare(
      estimation.member, isWhole: status.withdrawal == nil && status.halt == nil)
    let isCheaper = canSpare && estimation.estimate.isCheaper(than: logBytes)
    status.noteChoice(
      of: estimation.member, log: logBytes, difference: estimation.estimate.bytes,
      isCopy: isCheaper)
    guard isCheaper else { return }
    cheapBytes[estimation.member] = nil
    raft.takeCopy(estimation.member, now: now)
  }

  /// Sends what was read.
  func send(
    _ results: [LagReader.Result], _ raft: inout RaftCore, _ status: ReplicaStatus, _ now: Duration
  ) {
    var messages: [Envelope] = []
    for result in results {
      if let position = sections.firstIndex(of: result.first) { sections.remove(at: position) }
      switch result.entries {
      case .success(let entries):
        if let message = Self.message(result.append, entries, &raft, now) { messages.append(message) }
      case .failure(let error) where result.first <= status.applied:
        // The member takes a copy instead. The state may have been healed, so its own reads decide whether it is damaged.
        status.noteDamage(error, isInState: false)
        raft.failedToRead(result.append, now: now)
      case .failure(let error):
        status.noteDamage(error, isInState: error.isPackDamage)
        raft.dropped(result.append, now: now)
      }
    }
    if !messages.isEmpty { links.send(messages) }
  }

  /// - Returns: `nil` if the request is out of date.
  private static func message(
    _ append: PendingAppend, _ entries: [LogEntry], _ raft: inout RaftCore, _ now: Duration
  ) -> Envelope? {
    guard let last = entries.last else { return nil }
    let bytes = entries.reduce(0) { $0 + $1.encoded.count }
    guard raft.sent(append, through: last.id, bytes: bytes, now: now) else { return nil }
    return Envelope(to: append.to, append.message(entries))
  }
}
