/// A command as a log entry's payload. Integers are little-endian:
///
///     version u8 = 2 | kind u8 | …
///     0 noop:
///     1 create keyspace:  name | keyspace kind u8
///     2 operations:       name | keyspace kind u8
///                         | session u8 (0 none, 1: it follows) | [session 16 bytes | fence u64 | time u64]
///                         | first ordinal u64 | operations u32, their number | operations, to the end
///     3 seal:             name
///     4 open session:     session 16 bytes | resumes u8 | time u64
///     5 expire sessions:  now u64 | idle since u64 | used before u64 | forget before u64
///     6 open to write:    fields of 4 | name | writer, length u8 | bytes
///     7 leave:            name | session 16 bytes | fence u64 | time u64
///     8 members:          a list, to the end (`GroupMembers.encode`)
///     9 mark:
///     10 verdict:         index u64 | term u64 | digest 32 bytes
///     11 changed members: as 8, for lists with a version above 0. Who cannot read it does not know that members change
///     12 feature level:   level u8
///     13 drop keyspace:   name | id u32
///     14 control:         `ControlUpdate.encode`, to the end
///     15 mirror round:    `MirrorPosition.encode` | fields of 2
///     16 migration:       `MigrationCommand.encode`, to the end
///     17 draft:           fields of 2, with a session
///     18 version:         `VersionCommand.encode`, to the end
///     19 with deadlines:  kind u8 | its fields. Wraps exactly the commands of `FeatureLevel.deadlines`; only here do
///                         operations have deadlines, and can a batch or a seal name `NAME@deadlines`
///     20                  is never written. A member that reports it applies `LastVersion.adoptionMessage` in kind 18,
///                         and logs refreshes on a full disk
///     21 channel:         as 18, for exactly the commands that move a tag
///     22 batches:         as 18, for exactly the commands that carry a `BatchChange`
///     23 ledger:          as 18, for exactly the commands that amend a `ReleaseLedger`
///
/// `RaftPayload` encodes kinds 0, 8 and 11. In the others, name is length u8 | bytes, operations are encoded by
/// `OperationEncoding`, and times are `LogTime` in milliseconds.
///
/// Version 1 has kinds 0 to 3, and neither fence nor time. Its writers kept no sessions and applied every batch. The
/// sessions of such entries are therefore ignored, so that replay applies the same batches.
extension Command {
  private static let version: UInt8 = RaftPayload.version
  private enum Kind: UInt8 {
    case noop, createKeyspace, operations, seal, openSession, expireSessions, openToWrite, leave, members,
      mark,
      verdict, changedMembers, featureLevel, dropKeyspace
    case control
    case mirrorRound
    case migration
    case draft
    case version
    case withDeadlines
    case channel = 21
    case batches
    case ledger

    init(_ command: VersionCommand) {
      switch command.requiredLevel {
      case .ledger: self = .ledger
      case .batches: self = .batches
      case .channels: self = .channel
      default: self = .version
      }
    }
  }

  /// The newest kind of command that this program can read. It can read all earlier ones.
  public static let newestKind = kindOfLedger

  static let kindOfBatches: UInt8 = Kind.batches.rawValue
  static let kindOfLedger: UInt8 = Kind.ledger.rawValue

  /// The level that a payload sets; `nil` for all other commands.
  package static func level(in payload: [UInt8]) -> FeatureLevel? {
    guard payload.count == 3, payload[0] == version, payload[1] == Kind.featureLevel.rawValue else {
      return nil
    }
    return FeatureLevel(rawValue: payload[2])
  }

  /// The list in a payload that holds one; `nil` for all others, of which it reads two bytes.
  public static func members(in payload: [UInt8]) -> GroupMembers? { RaftPayload.members(in: payload) }

  /// The maximum size of a batch without its operations.
  public static let overheadBytes = Limits.batchHeadBytes

  /// The payload is within `Limits.commandBytes` if a batch's operations leave `overheadBytes` of it.
  public func encode() -> [UInt8] { encodeSharing().joined }

  /// The same bytes as `encode`, without a copy of large operations.
  package func encodeSharing() -> EncodedCommand {
    let encoded = encodeUnwrapped()
    guard requiredLevel == .deadlines else { return encoded }
    let head = [Self.version, Kind.withDeadlines.rawValue] + encoded.head.dropFirst()
    return encoded.operations.map { EncodedCommand(head: head, operations: $0) } ?? EncodedCommand(head)
  }

  private func encodeUnwrapped() -> EncodedCommand {
    var bytes: [UInt8] = []
    switch self {
    case .noop: bytes = RaftPayload.noop
    case .createKeyspace(let name, let kind):
      bytes = [Self.version, Kind.createKeyspace.rawValue]
      Self.append(name, to: &bytes)
      bytes.append(kind.rawValue)
    case .operations(let batch):
      bytes.reserveCapacity(Self.overheadBytes + batch.copiedBytes)
      bytes.append(Self.version)
      bytes.append((batch.mirrorPosition == nil ? Kind.operations : .mirrorRound).rawValue)
      if let position = batch.mirrorPosition { bytes += position.encode() }
      return Self.encode(batch, after: &bytes)
    case .draft(let batch):
      precondition(batch.session != nil, "a draft belongs to a session")
      bytes.reserveCapacity(Self.overheadBytes + batch.copiedBytes)
      bytes += [Self.version, Kind.draft.rawValue]
      return Self.encode(batch, after: &bytes)
    case .version(let command):
      bytes = [Self.version, Kind(command).rawValue] + command.encode()
    case .seal(let name):
      bytes = [Self.version, Kind.seal.rawValue]
      Self.append(name, to: &bytes)
    case .openSession(let opening):
      let kind = opening.writes == nil ? Kind.openSession : .openToWrite
      bytes = [Self.version, kind.rawValue] + opening.id.bytes
      bytes.append(opening.resumes ? 1 : 0)
      bytes.append(littleEndian: opening.time.milliseconds)
      if let request = opening.writes {
        Self.append(request.keyspace, to: &bytes)
        bytes.append(UInt8(request.writer.utf8.count))
        bytes += request.writer.utf8
      }
    case .leave(let leave):
      bytes = [Self.version, Kind.leave.rawValue]
      Self.append(leave.keyspace, to: &bytes)
      bytes += leave.session.bytes
      bytes.append(littleEndian: leave.fence.rawValue)
      bytes.append(littleEndian: leave.time.milliseconds)
    case .expireSessions(let expiry):
      bytes = [Self.version, Kind.expireSessions.rawValue]
      bytes.append(littleEndian: expiry.now.milliseconds)
      bytes.append(littleEndian: expiry.idleSince.milliseconds)
      bytes.append(littleEndian: expiry.usedBefore.rawValue)
      bytes.append(littleEndian: expiry.forgetBefore.milliseconds)
    case .members(let members): bytes = RaftPayload.encode(members)
    case .mark: bytes = [Self.version, Kind.mark.rawValue]
    case .verdict(let root):
      bytes = [Self.version, Kind.verdict.rawValue]
      bytes.append(littleEndian: root.entry.index.rawValue)
      bytes.append(littleEndian: root.entry.term.rawValue)
      bytes += root.digest.bytes
    case .featureLevel(let level): bytes = [Self.version, Kind.featureLevel.rawValue, level.rawValue]
    case .dropKeyspace(let name, let id):
      bytes = [Self.version, Kind.dropKeyspace.rawValue]
      Self.append(name, to: &bytes)
      bytes.append(littleEndian: id)
    case .migration(let step): bytes = [Self.version, Kind.migration.rawValue] + step.encode()
    case .control(let update): bytes = [Self.version, Kind.control.rawValue] + update.encode()
    }
    return EncodedCommand(bytes)
  }

  /// - Throws: `CommandError` unless the payload is exactly one complete command.
  public init(decoding payload: [UInt8]) throws(CommandError) {
    try self.init(decoding: EncodedCommand(payload))
  }

  /// Decodes a payload in either form. A batch shares the operations of one that has two parts.
  package init(decoding encoded: EncodedCommand) throws(CommandError) {
    var reader = CommandReader(operations: encoded.operations)
    let payload = encoded.head
    let bytes = payload.span
    let version: UInt8 = try reader.integer(bytes)
    guard 1...Self.version ~= version else {
      throw CommandError(.unknown, "version \(version); this program knows 1 to \(Self.version)")
    }
    var number: UInt8 = try reader.integer(bytes)
    let isWrapped = number == Kind.withDeadlines.rawValue && version > 1
    if isWrapped { number = try reader.integer(bytes) }
    guard let kind = Kind(rawValue: number), version > 1 || kind.rawValue <= Kind.seal.rawValue else {
      throw CommandError(.unknown, "kind \(number) of version \(version)")
    }
    switch kind {
    case .withDeadlines: throw CommandError(.malformed, "wrapped twice")
    case .noop: self = .noop
    case .createKeyspace: self = .createKeyspace(try reader.name(bytes), try reader.keyspaceKind(bytes))
    case .operations: self = .operations(try reader.batch(bytes, version: version))
    case .mirrorRound:
      let range = try reader.take(MirrorPosition.byteCount, of: bytes)
      var batch = try reader.batch(bytes, version: version)
      batch.mirrorPosition = MirrorPosition(decoding: payload[range])
      guard batch.mirrorPosition != nil else { throw CommandError(.malformed, "invalid mirror position") }
      self = .operations(batch)
    case .draft:
      let batch = try reader.batch(bytes, version: version)
      guard batch.session != nil else { throw CommandError(.malformed, "a draft without a session") }
      self = .draft(batch)
    case .version, .channel, .batches, .ledger:
      let rest = try reader.take(bytes.count - reader.position, of: bytes)
      guard let command = VersionCommand(decoding: payload[rest]), Kind(command) == kind else {
        throw CommandError(.malformed, "invalid version command")
      }
      self = .version(command)
    case .seal: self = .seal(try reader.name(bytes, orDeadlines: true))
    case .openSession: self = .openSession(try reader.opening(bytes))
    case .openToWrite:
      var opening = try reader.opening(bytes)
      opening.writes = try reader.writerRequest(bytes)
      self = .openSession(opening)
    case .leave:
      var leave = WriterLeave(
        try reader.name(bytes), session: try reader.session(bytes), fence: LogIndex(try reader.integer(bytes))
      )
      leave.time = try reader.time(bytes)
      self = .leave(leave)
    case .expireSessions:
      self = .expireSessions(
        SessionExpiry(
          now: try reader.time(bytes), idleSince: try reader.time(bytes),
          usedBefore: LogIndex(try reader.integer(bytes)), forgetBefore: try reader.time(bytes)))
    case .members, .changedMembers:
      let rest = try reader.take(bytes.count - reader.position, of: bytes)
      guard let members = RaftPayload.members(in: [version, number] + payload[rest]) else {
        throw CommandError(.malformed, "\(rest.count) bytes are no list of members")
      }
      self = .members(members)
    case .mark: self = .mark
    case .verdict:
      let entry = EntryID(LogIndex(try reader.integer(bytes)), term: Term(try reader.integer(bytes)))
      let digest = try reader.take(Digest.byteCount, of: bytes)
      guard entry.index <= .maximum, entry.term <= .maximum,
        let digest = Digest(bytes: Array(payload[digest]))
      else {
        throw CommandError(.malformed, "a verdict about entry \(entry.index.rawValue)")
      }
      self = .verdict(GroupRoot(entry: entry, digest: digest))
    case .featureLevel:
      let number: UInt8 = try reader.integer(bytes)
      guard let level = FeatureLevel(rawValue: number) else {
        throw CommandError(.unknown, "feature level \(number)")
      }
      self = .featureLevel(level)
    case .dropKeyspace: self = .dropKeyspace(try reader.name(bytes), id: try reader.integer(bytes))
    case .migration:
      self = .migration(
        try MigrationCommand(decoding: payload[reader.take(bytes.count - reader.position, of: bytes)]))
    case .control:
      let rest = try reader.take(bytes.count - reader.position, of: bytes)
      guard let update = ControlUpdate(decoding: payload[rest]) else {
        throw CommandError(.malformed, "invalid control record")
      }
      self = .control(update)
    }
    guard reader.position == bytes.count else {
      throw CommandError(.malformed, "\(bytes.count - reader.position) bytes are left over")
    }
    guard isWrapped == (requiredLevel == .deadlines) else {
      throw CommandError(
        .malformed, "kind \(number) is \(isWrapped ? "wrapped without" : "not wrapped despite") deadlines")
    }
  }

  /// The offset of the operations in the payload of a batch; `nil` for other payloads, also for malformed ones.
  static func startOfOperations(in bytes: Span<UInt8>) -> Int? {
    guard bytes.count > 2, bytes[0] == version else { return nil }
    let kind = bytes[1] == Kind.withDeadlines.rawValue ? 2 : 1
    guard bytes[kind] == Kind.operations.rawValue || bytes[kind] == Kind.draft.rawValue else { return nil }
    var reader = CommandReader(position: kind + 1)
    return (try? reader.batchHead(bytes, version: version)) == nil ? nil : reader.position
  }

  private static func encode(_ batch: OperationBatch, after bytes: inout [UInt8]) -> EncodedCommand {
    append(batch.keyspace, to: &bytes)
    bytes.append(batch.kind.rawValue)
    bytes.append(batch.session == nil ? 0 : 1)
    if let session = batch.session {
      bytes += session.bytes
      bytes.append(littleEndian: batch.fence.rawValue)
      bytes.append(littleEndian: batch.time.milliseconds)
    }
    bytes.append(littleEndian: batch.firstOrdinal.rawValue)
    bytes.append(littleEndian: UInt32(batch.operations.count))
    guard batch.copiedBytes == batch.operations.bytes.count else {
      return EncodedCommand(head: bytes, operations: batch.operations.bytes)
    }
    bytes += batch.operations.bytes
    return EncodedCommand(bytes)
  }

  private static func append(_ name: KeyspaceName, to bytes: inout [UInt8]) {
    bytes.append(UInt8(name.description.utf8.count))
    bytes += name.description.utf8
  }
}

extension OperationBatch {
  /// Bytes of operations that `encodeSharing` copies: all or none. The log's limits count only a payload's bytes, so it
  /// must not keep an array with much unused capacity.
  fileprivate var copiedBytes: Int {
    let count = operations.bytes.count
    return count < EncodedCommand.sharedBytes || operations.bytes.capacity > count + count / 2 ? count : 0
  }
}

extension EncodedCommand {
  /// Copies a payload, which need not be valid.
  package init(copying bytes: Span<UInt8>) {
    guard bytes.count >= Self.sharedBytes, let start = Command.startOfOperations(in: bytes) else {
      self.init([UInt8](copying: bytes))
      return
    }
    self.init(
      head: [UInt8](copying: bytes.extracting(0..<start)),
      operations: [UInt8](copying: bytes.extracting(start..<bytes.count)))
  }
}
