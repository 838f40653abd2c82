import Simulator
import StreamDiffCore

extension EntryPoints {
  /// Parsers of Core: operations, commands, names, and content to cut.
  static let core = [
    operations, command, stateMachine, leafRecord, fastCDC, names, addresses, mirrorHistory, storeProof,
    versionRecords, versionLog, deadlineLog,
    migrationJournal, scrubCheckpoint, succession,
  ]

  /// The input gets a valid checksum, so that mutations reach the parser.
  static let addresses = EntryPoint(
    "addresses", seeds: { [Array("\(GroupID(high: 1, low: 2)) pending 1=a:1 2=[::1]:2".utf8)] }
  ) { input, seen in
    let file = input + Array(" \(String(CRC32C(input).rawValue, radix: 16))\n".utf8)
    guard let decoded = AddressOverride(decoding: file) else { return }
    seen.note(count: decoded.addresses.count)
    try require(!decoded.addresses.isEmpty, "an override without addresses")
    try require(decoded.encode() == file, "an override changes when it is encoded")
  }

  static let succession = EntryPoint("succession", seeds: { [forcedSuccession.encode()] }) { input, seen in
    guard let decoded = GroupSuccession(decoding: input) else { return seen.note("malformed") }
    seen.note(count: decoded.records.count)
    try require(GroupSuccession(text: decoded.text) != nil, "a client cannot read what it is told")
    var merged = forcedSuccession
    merged.merge(decoded, keeping: GroupID(high: 1, low: 1))
    try require(GroupSuccession(decoding: merged.encode()) == merged, "a member cannot read what it saves")
    for record in merged.records {
      let count = merged.entries(onlyIn: record.group, last: .maximum, epochs: EpochHistory([:]))
      seen.note(count: count.nonzeroBitCount)
    }
  }

  private static var forcedSuccession: GroupSuccession {
    let member = GroupMember(node: NodeID(1), directory: DirectoryID(high: 2, low: 1), address: "a:1")
    let former = GroupMembers(group: GroupID(high: 1, low: 1), members: [member])
    let plan = try? ForcePlan(
      naming: former.group, by: member.directory, in: former, last: .zero, saved: GroupSuccession(),
      answers: [],
      isInPlace: true, time: 1000)
    let next = GroupMembers(group: GroupID(high: 1, low: 2), version: 1, members: [member])
    let last = EntryID(LogIndex(9), term: Term(2))
    return plan?.succession(forming: next, after: last, start: LogIndex(900)) ?? GroupSuccession()
  }

  static let scrubCheckpoint = EntryPoint(
    "scrub-checkpoint",
    seeds: { ["scrub 1 5 never", "scrub 1 9 7 20 site@versions :61:0:ff"].map { Array($0.utf8) } }
  ) { input, seen in
    let file = input + Array(" \(String(CRC32C(input).rawValue, radix: 16))\n".utf8)
    guard let position = ScrubCheckpoint(decoding: file)?.position else { return }
    seen.note(count: position.next?.count ?? 0)
    try require(position.bytes >= 0, "a negative number of bytes")
  }

  // MARK: Operations

  static let operations = EntryPoint("operations", seeds: { Samples.operationRuns }) { input, seen in
    let span = input.span
    if let layout = try OperationLayout(parsing: span, at: 0) {
      try require(
        layout.end <= input.count && layout.key.upperBound <= layout.end, "an operation ends outside")
      try require(1...Limits.keyBytes ~= layout.key.count, "a key of \(layout.key.count) bytes")
      try require(layout.value.count <= Limits.valueBytes, "a value of \(layout.value.count) bytes")
    }
    let encoded = try EncodedOperations(input)
    seen.note(count: encoded.count)
    try require(encoded.bytes == input, "checked operations have other bytes")
    let operations = encoded.operations
    try require(
      operations.count == encoded.count, "\(encoded.count) operations iterate \(operations.count) times")
    // A length may be written longer than it need be: what is understood is what comes back.
    let again = try EncodedOperations(operations)
    try require(again.operations == operations, "operations change when they are encoded")
    try require(again.bytes.count <= input.count, "encoding grew from \(input.count) to \(again.bytes.count)")
    try checkPieceTable(of: encoded)
  }

  private static func checkPieceTable(of encoded: EncodedOperations) throws {
    var listed = encoded
    listed.listPieces()
    try require(Array(listed) == Array(encoded), "operations change with their table")
    let joined = EncodedOperations(joining: [listed, listed])
    let parsed = try EncodedOperations(joined.bytes)
    try require(Array(joined) == Array(parsed), "joined operations differ from their bytes")
    try require(joined.pieces == parsed.pieces, "a joined table differs from its bytes")
    for piece in listed.pieces {
      let put = Operation(piece.put, in: encoded.bytes.span)
      try require(put.key.suffix(34) == [0, 2] + piece.digest.bytes, "a piece has another key")
      try require(
        piece.checksum == CRC32C(Array(encoded.bytes[piece.put.value])), "a piece has another checksum")
    }
  }

  // MARK: Commands

  static let command = EntryPoint("command", seeds: { Samples.commands }) { input, seen in
    let command = try Command(decoding: input)
    if case .operations(let batch) = command { seen.note(count: batch.operations.count) }
    let again = command.encode()
    try require(again.count <= input.count, "encoding grew from \(input.count) to \(again.count)")
    try require(try Command(decoding: again) == command, "a command changes when it is encoded")
  }

  /// Commands as log entries, one after the other, to a state machine: what a log can make it do.
  static let stateMachine = EntryPoint(
    "state-machine", shape: .parts, maximumBytes: 5 << 10, seeds: { Samples.commandLogs }
  ) { input, seen in
    var machine = StateMachine()
    var store = MapStore()
    for (index, part) in Shape.parts.split(input).enumerated() {
      let command: Command
      do throws(CommandError) {
        command = try Command(decoding: Array(part.dropFirst(2)))
      } catch {
        seen.note(error.detail)
        continue
      }
      // No leader proposes these before their feature level, and they store a key three times.
      guard command.requiredLevel < .deadlines else { continue }
      let before = store.bytes
      switch machine.apply(command, at: LogIndex(UInt64(index) + 1), to: &store) {
      case .none: seen.note("none")
      case .refused: seen.note("refused")
      case .applied(let operations, let conflicts):
        seen.note("applied")
        seen.note(count: conflicts.count)
        try require(conflicts.count <= operations, "\(conflicts.count) conflicts of \(operations) operations")
      case .advanced(let advance):
        seen.note("advanced")
        seen.note(count: advance.skipped)
        try require(
          advance.conflicts.count <= advance.operations,
          "\(advance.conflicts.count) conflicts of \(advance.operations) operations")
      case .opened(let record):
        try require(record.fence == LogIndex(UInt64(index) + 1), "a session was opened elsewhere")
      case .expired(let forgotten): seen.note(count: forgotten)
      case .published: seen.note("published")
      }
      try require(
        store.sessionTable().records == store.sessions.count,
        "\(store.sessions.count) sessions are counted as \(store.sessionTable().records)")
      // Versions copy old values.
      guard store.featureLevel < .versions else { continue }
      try require(store.bytes - before <= part.count, "a command of \(part.count) bytes stored more")
    }
  }

  // MARK: State records, content and names

  static let leafRecord = EntryPoint(
    "leaf-record", maximumBytes: 80, seeds: { Samples.leafRecords.map { $0.encode() } }
  ) { input, seen in
    guard let record = MerkleTree.LeafRecord(lower: [1, 2], encoded: input.span) else {
      return seen.note("no leaf record")
    }
    try require(record.encode() == input, "a leaf record changes when it is encoded")
    try require(record.count <= MerkleTree.leafCapacity, "a leaf of \(record.count) entries")
  }

  static let fastCDC = EntryPoint(
    "fastcdc", maximumBytes: 96 << 10,
    seeds: {
      var random = SeededRandom(seed: 1)
      return [[], [1], random.bytes(3000), random.bytes(70_000), Array(repeating: 0, count: 40_000)]
    }
  ) { input, seen in
    var rest = input[...]
    var pieces = 0
    while !rest.isEmpty {
      let cut = rest.withUnsafeBytes { FastCDC.cut($0.bytes) }
      try require(1...min(FastCDC.maximum, rest.count) ~= cut, "a piece of \(cut) of \(rest.count) bytes")
      try require(cut == rest.count || cut > FastCDC.minimum, "a piece of \(cut) bytes in the middle")
      rest = rest.dropFirst(cut)
      pieces += 1
    }
    seen.note(count: pieces)
  }

  static let names = EntryPoint(
    "names", shape: .lines, maximumBytes: 400,
    seeds: { ["", "default", "a.b_c-9", String(repeating: "k", count: 128)].map { Array($0.utf8) } }
  ) { input, seen in
    let text = String(decoding: input, as: UTF8.self)
    if let name = KeyspaceName(text) {
      seen.note("name")
      try require(name.description == (text.isEmpty ? "default" : text), "a name changes")
      try require(name.description.utf8.count <= KeyspaceName.maximumBytes, "a long name")
    }
    if let digest = Digest(hex: text) {
      seen.note("digest")
      try require(digest.description == text.lowercased(), "a digest changes")
    }
    if let session = SessionID(bytes: input) {
      seen.note("session")
      try require(session.bytes == input, "a session id changes")
    }
  }
}
