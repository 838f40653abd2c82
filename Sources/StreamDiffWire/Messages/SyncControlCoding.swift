import CStreamDiffProtos
import StreamDiffCore

// The control messages of a session. Decoding checks only what the Swift types cannot represent; the state machines of
// Core check the rest.

extension Hello {
  init(_ message: Streamdiff__V1__Hello) throws(WireError) {
    let name = try ProtoCoding.string(message.keyspace, "keyspace")
    // The server decides which sessions may name a hidden keyspace.
    guard let keyspace = KeyspaceName(stored: name) else {
      throw WireError(.malformed, "keyspace \"\(name.prefix(200))\": 1 to 128 of A-Z a-z 0-9 . _ -")
    }
    guard let number = UInt8(exactly: message.role.rawValue), let role = SyncRole(rawValue: number) else {
      throw WireError(.malformed, "hello has an unknown role: \(message.role.rawValue)")
    }
    self.init(role: role, keyspace: keyspace)
    version = message.version
    kind = KeyspaceKind(message.kind)
    session = try ProtoCoding.session(message.session)
    root = try ProtoCoding.digest(message.root, "root")
    entries = message.entries
    bytes = message.bytes
    index = LogIndex(message.index)
    salt = message.salt
    lastOrdinal = try ProtoCoding.ordinal(message.last_ordinal, "last_ordinal")
    credit = message.credit
    isCompareOnly = message.compare_only != 0
    resumes = message.resumes != 0
    writer = try ProtoCoding.string(message.writer, "writer")
    awaitsTurn = message.awaits_turn != 0
    baseQuestion = [UInt8](message.base_question)
    mark = try ProtoCoding.index(message.mark, "mark")
    openRequests = message.open_requests
    sealsInFlight = message.seals_in_flight
    takesDeltas = message.takes_deltas != 0 && message.takesEveryDelta
    takesHeldPieces = message.takes_held_pieces != 0
    takesSnappy = message.takes_snappy != 0
    declinesCompression = message.declines_compression != 0
    pushState = UInt8(exactly: message.push_state.rawValue).flatMap(PushState.init) ?? .unknown
    if message.top_mode != 0 { topMode = TopMode(ofDirectory: UInt16(message.top_mode & 0o777)) }
    servedVersion = message.served_version == 0 ? nil : message.served_version
    versionRoot = try ProtoCoding.digest(message.version_root, "version_root")
    if let request = message.publish?.pointee { publish = try PublishRequest(request) }
    draft = UInt8(exactly: message.draft.rawValue).flatMap(DraftContent.init)
    published = PublishedVersion(message.published)
    if let request = message.pull_request?.pointee { pullRequest = try PullRequest(request) }
    if let response = message.pull_response?.pointee { pullResponse = try PullResponse(response) }
    paths = (0..<message.n_paths).map { [UInt8](message.paths[$0]) }
    takesPaths = message.takes_paths != 0
    expandsRoot = message.expands_root != 0
    if let offer = message.patch_offer?.pointee { patchOffer = try PatchOffer(offer) }
    takesPatch = message.takes_patch != 0 && message.takesEveryFrame
    retainsBase = message.retains_base != 0
    patchEffort = message.takes_quick_patch != 0 ? .quick : .thorough
    if message.link_rate > 0 {
      knownLink = KnownLink(
        rate: Double(message.link_rate), roundTrip: .microseconds(Int64(clamping: message.link_rtt_us)))
    }
    deadlines = try message.deadlines.map { message throws(WireError) in try DeadlineSummary(message.pointee)
    }
    carriesDeadlines = message.carries_deadlines != 0
    clock = KeyDeadline(unixMilliseconds: message.clock)
    exclude.reserveCapacity(message.n_exclude)
    for index in 0..<message.n_exclude {
      guard let pattern = String(validating: [UInt8](message.exclude[index]), as: UTF8.self) else {
        throw WireError(.malformed, "pattern \(index) of exclude is not UTF-8")
      }
      exclude.append(pattern)
    }
  }

  func fill(_ message: inout Streamdiff__V1__Hello, _ arena: inout MessageArena) {
    message.role = .init(rawValue: UInt32(role.rawValue))
    message.version = version
    message.keyspace = arena.string(keyspace.description)
    message.kind = .init(kind)
    message.session = arena.bytes(session?.bytes ?? [])
    message.root = arena.bytes(root?.bytes ?? [])
    message.entries = entries
    message.bytes = bytes
    message.index = index.rawValue
    message.salt = salt
    message.last_ordinal = lastOrdinal.rawValue
    message.credit = credit
    message.compare_only = isCompareOnly ? 1 : 0
    message.resumes = resumes ? 1 : 0
    message.writer = arena.string(writer)
    message.awaits_turn = awaitsTurn ? 1 : 0
    message.base_question = arena.bytes(baseQuestion)
    message.mark = mark.rawValue
    message.open_requests = openRequests
    message.seals_in_flight = sealsInFlight
    message.takes_deltas = takesDeltas ? 1 : 0
    message.takes_held_pieces = takesHeldPieces ? 1 : 0
    message.takes_snappy = takesSnappy ? 1 : 0
    message.declines_compression = declinesCompression ? 1 : 0
    message.push_state = .init(rawValue: UInt32(pushState.rawValue))
    message.top_mode = UInt32(topMode?.bits ?? 0)
    message.served_version = servedVersion ?? 0
    message.version_root = arena.bytes(versionRoot?.bytes ?? [])
    if let publish {
      message.publish = arena.message(streamdiff__v1__publish_request__init) { publish.fill(&$0, &$1) }
    }
    message.draft = .init(rawValue: UInt32(draft?.rawValue ?? 0))
    message.published = published?.encoded(in: &arena)
    message.pull_request = pullRequest?.encoded(in: &arena)
    message.pull_response = pullResponse?.encoded(in: &arena)
    message.n_paths = paths.count
    message.paths = arena.array(copying: paths.map { arena.bytes($0) })
    message.takes_paths = takesPaths ? 1 : 0
    message.expands_root = expandsRoot ? 1 : 0
    message.patch_offer = patchOffer?.encoded(in: &arena)
    message.takes_patch = takesPatch ? 1 : 0
    message.retains_base = retainsBase ? 1 : 0
    message.takes_quick_patch = patchEffort == .quick ? 1 : 0
    message.link_rate = knownLink.map { UInt64(exactly: $0.rate.rounded()) ?? .max } ?? 0
    message.link_rtt_us = knownLink?.roundTrip.microseconds ?? 0
    message.n_exclude = exclude.count
    message.exclude = arena.array(copying: exclude.map { arena.bytes(Array($0.utf8)) })
    message.deadlines = deadlines?.encoded(in: &arena)
    message.carries_deadlines = carriesDeadlines ? 1 : 0
    message.clock = clock?.unixMilliseconds ?? 0
    FormerRelease.announce(in: &message)
  }
}

/// Senders have one encoding of deltas, and one of patches. A receiver that lacks a part of one does not get it at all.
extension Streamdiff__V1__Hello {
  fileprivate var takesEveryDelta: Bool {
    takes_fine_deltas != 0 && takes_xxh3_signatures != 0 && takes_long_lists != 0
  }

  fileprivate var takesEveryFrame: Bool {
    takes_long_lists != 0 && takes_word_frames != 0 && takes_deflate_frames != 0 && takes_held_pieces != 0
  }
}

extension PatchOffer {
  fileprivate init(_ message: Streamdiff__V1__PatchOffer) throws(WireError) {
    guard let base = try ProtoCoding.digest(message.base_root, "base_root") else {
      throw WireError(.malformed, "the offer of a patch has no base")
    }
    self.init(base: base)
    keepsExtra = message.keeps_extra != 0
    sparesOthers = message.spares_others != 0
    overwrites = message.overwrites != 0
    mayBePartial = message.may_be_partial != 0
    mayUseVersion = message.may_use_version != 0
    isRough = message.rough != 0
  }

  fileprivate func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__PatchOffer>?
  {
    arena.message(streamdiff__v1__patch_offer__init) { message, arena in
      message.base_root = arena.bytes(base.bytes)
      message.keeps_extra = keepsExtra ? 1 : 0
      message.spares_others = sparesOthers ? 1 : 0
      message.overwrites = overwrites ? 1 : 0
      message.may_be_partial = mayBePartial ? 1 : 0
      message.may_use_version = mayUseVersion ? 1 : 0
      message.rough = isRough ? 1 : 0
    }
  }
}

extension DeadlineSummary {
  fileprivate init(_ message: Streamdiff__V1__DeadlineSummary) throws(WireError) {
    guard let root = try ProtoCoding.digest(message.root, "root") else {
      throw WireError(.malformed, "a summary of deadlines has no root")
    }
    self.init(root: root, count: Int(clamping: message.count))
  }

  fileprivate func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<
    Streamdiff__V1__DeadlineSummary
  >? {
    arena.message(streamdiff__v1__deadline_summary__init) { message, arena in
      message.root = arena.bytes(root.bytes)
      message.count = UInt64(count)
    }
  }
}

extension Expand {
  init(_ message: Streamdiff__V1__Expand) throws(WireError) {
    guard let number = UInt8(exactly: message.mode.rawValue), let mode = Mode(rawValue: number) else {
      throw WireError(.unsupported, "expand mode \(message.mode.rawValue)")
    }
    guard message.n_first == message.n_length else {
      throw WireError(.malformed, "expand: \(message.n_first) starts of runs, \(message.n_length) lengths")
    }
    var runs: [Range<UInt32>] = []
    runs.reserveCapacity(message.n_first)
    for index in 0..<message.n_first {
      let (end, overflow) = message.first[index].addingReportingOverflow(message.length[index])
      guard !overflow else { throw WireError(.malformed, "expand run \(index) ends beyond 32 bits") }
      runs.append(message.first[index]..<end)
    }
    self.init(
      request: message.request, source: message.source, mode: mode, runs: runs,
      release: Array(message.release, count: message.n_release))
    guard let format = UInt8(exactly: message.key_format.rawValue).flatMap(KeyFormat.init) else {
      throw WireError(.unsupported, "key format \(message.key_format.rawValue)")
    }
    keyFormat = format
  }

  func fill(_ message: inout Streamdiff__V1__Expand, _ arena: inout MessageArena) {
    message.request = request
    message.source = source
    message.mode = .init(rawValue: UInt32(mode.rawValue))
    message.key_format = .init(rawValue: UInt32(keyFormat.rawValue))
    message.n_first = runs.count
    message.first = arena.array(copying: runs.map(\.lowerBound))
    message.n_length = runs.count
    message.length = arena.array(copying: runs.map { $0.upperBound - $0.lowerBound })
    message.n_release = release.count
    message.release = arena.array(copying: release)
  }
}

extension Frontier {
  init(_ message: Streamdiff__V1__Frontier) throws(WireError) {
    let bytes = UnsafeRawBufferPointer(start: message.fingerprints.data, count: message.fingerprints.len)
    guard bytes.count % 8 == 0 else {
      throw WireError(.malformed, "\(bytes.count) bytes of fingerprints; each has 8")
    }
    var keys: [KeyDigest] = []
    keys.reserveCapacity(message.n_keys)
    for index in 0..<message.n_keys {
      let key = message.keys[index]!.pointee
      guard let digest = try ProtoCoding.digest(key.digest, "digest") else {
        throw WireError(.malformed, "key \(index) of a frontier has no digest")
      }
      keys.append(KeyDigest(key: [UInt8](key.key), digest: digest))
    }
    self.init(
      request: message.request,
      fingerprints: stride(from: 0, to: bytes.count, by: 8).map {
        UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: $0, as: UInt64.self))
      },
      counts: Array(message.counts, count: message.n_counts),
      sizes: Array(message.sizes, count: message.n_sizes), keys: keys)
    packedKeys = [UInt8](message.packed_keys)
    due = Array(message.due, count: message.n_due)
  }

  func fill(_ message: inout Streamdiff__V1__Frontier, _ arena: inout MessageArena) {
    message.request = request
    message.fingerprints = arena.littleEndian(fingerprints)
    message.n_counts = counts.count
    message.counts = arena.array(copying: counts)
    message.n_sizes = sizes.count
    message.sizes = arena.array(copying: sizes)
    message.packed_keys = arena.bytes(packedKeys)
    message.n_due = due.count
    message.due = arena.array(copying: due)
    message.n_keys = keys.count
    message.keys = arena.messages(keys, streamdiff__v1__key_digest__init) {
      $0.key = $2.bytes($1.key)
      $0.digest = $2.bytes($1.digest.bytes)
    }
  }
}

extension MessageArena {
  fileprivate mutating func littleEndian(_ words: [UInt64]) -> ProtobufCBinaryData {
    let copy = UnsafeMutableRawBufferPointer(
      start: array(of: UInt8.self, count: 8 * words.count), count: 8 * words.count)
    for (index, word) in words.enumerated() {
      copy.storeBytes(of: word.littleEndian, toByteOffset: 8 * index, as: UInt64.self)
    }
    return ProtobufCBinaryData(len: copy.count, data: copy.bindMemory(to: UInt8.self).baseAddress)
  }
}

extension Ack {
  init(_ message: Streamdiff__V1__Ack) throws(WireError) {
    self.init(
      ordinal: try ProtoCoding.ordinal(message.ordinal, "ordinal"), index: LogIndex(message.index),
      conflicts: message.conflicts)
  }

  func fill(_ message: inout Streamdiff__V1__Ack) {
    message.ordinal = ordinal.rawValue
    message.index = index.rawValue
    message.conflicts = conflicts
  }
}

extension SealResult {
  init(_ message: Streamdiff__V1__SealResult) throws(WireError) {
    guard let root = try ProtoCoding.digest(message.root, "root") else {
      throw WireError(.malformed, "a seal result has no root")
    }
    self.init(
      index: LogIndex(message.index), root: root, entries: message.entries, bytes: message.bytes,
      isEqual: message.equal != 0, salt: message.salt, conflicts: message.conflicts)
    published = PublishedVersion(message.published)
    deadlines = try message.deadlines.map { message throws(WireError) in try DeadlineSummary(message.pointee)
    }
    clock = KeyDeadline(unixMilliseconds: message.clock)
    dueKeys = (0..<message.n_due_keys).map { [UInt8](message.due_keys[$0]) }
    lastSequence = message.last_sequence
  }

  func fill(_ message: inout Streamdiff__V1__SealResult, _ arena: inout MessageArena) {
    message.index = index.rawValue
    message.root = arena.bytes(root.bytes)
    message.entries = entries
    message.bytes = bytes
    message.equal = isEqual ? 1 : 0
    message.salt = salt
    message.conflicts = conflicts
    message.published = published?.encoded(in: &arena)
    message.deadlines = deadlines?.encoded(in: &arena)
    message.clock = clock?.unixMilliseconds ?? 0
    message.last_sequence = lastSequence
    message.n_due_keys = dueKeys.count
    message.due_keys = arena.array(copying: dueKeys.map { arena.bytes($0) })
  }
}
