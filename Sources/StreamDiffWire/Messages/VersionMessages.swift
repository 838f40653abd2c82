import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// The request metadata of reads at a version. versions.proto describes it, and the messages below.
package enum VersionMetadata {
  package static let name = "streamdiff-version"
  package static let root = "streamdiff-version-root"
}

package struct VersionRequest: WireMessage {
  package var keyspace: String
  package var version = ""
  package var isLocal = false
  package var tag = ""
  package var otherTags: [String] = []
  package var keep: UInt32 = 0
  package var session: SessionID?
  package var ifRoot: Digest?
  package var message = ""
  package var writer = ""
  package var countsFiles = false
  package var findsDeployFiles: Bool = false
  package var ifVersion = ""
  package var wantsLineage = false
  package var isRollback: Bool = false
  package var readIndex: LogIndex = .zero
  package var batches: BatchPolicy?

  package init(keyspace: String) { self.keyspace = keyspace }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__version_request__unpack) {
      message throws(WireError) in
      var request = Self(keyspace: try ProtoCoding.string(message.keyspace, "keyspace"))
      request.version = try ProtoCoding.string(message.version, "version")
      request.isLocal = message.local != 0
      request.tag = try ProtoCoding.string(message.tag, "tag")
      for position in 0..<min(message.n_other_tags, VersionLog.TagHistory.maximumCount) {
        request.otherTags.append(try ProtoCoding.string(message.other_tags[position], "other_tags"))
      }
      request.keep = message.keep
      request.wantsLineage = message.lineage != 0
      request.isRollback = message.rollback != 0
      request.readIndex = LogIndex(message.read_index)
      request.batches = try BatchPolicy(message.batches)
      request.countsFiles = message.count_files != 0
      request.findsDeployFiles = message.find_deploy_files != 0
      request.ifVersion = try ProtoCoding.string(message.if_version, "if_version")
      request.session = try ProtoCoding.session(message.session)
      request.ifRoot = try ProtoCoding.digest(message.if_root, "if_root")
      request.message = try ProtoCoding.string(message.message, "message")
      request.writer = try ProtoCoding.string(message.writer, "writer")
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__VersionRequest(), streamdiff__v1__version_request__init)
    {
      var names: [UnsafeMutablePointer<CChar>?] = []
      for name in otherTags { names.append($1.string(name)) }
      $0.n_other_tags = names.count
      $0.other_tags = $1.array(copying: names)
      $0.keyspace = $1.string(keyspace)
      $0.version = $1.string(version)
      $0.local = isLocal ? 1 : 0
      $0.tag = $1.string(tag)
      $0.keep = keep
      $0.lineage = wantsLineage ? 1 : 0
      $0.rollback = isRollback ? 1 : 0
      $0.read_index = readIndex.rawValue
      $0.batches = batches?.encoded(in: &$1)
      $0.count_files = countsFiles ? 1 : 0
      $0.find_deploy_files = findsDeployFiles ? 1 : 0
      $0.if_version = $1.string(ifVersion)
      $0.session = $1.bytes(session?.bytes ?? [])
      $0.if_root = $1.bytes(ifRoot?.bytes ?? [])
      $0.message = $1.string(message)
      $0.writer = $1.string(writer)
    }
  }
}

package struct VersionLogResponse: WireMessage {
  package var log: VersionLog

  package init(_ log: VersionLog) { self.log = log }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    log = try ProtoCoding.decode(bytes, streamdiff__v1__version_log__unpack) { message throws(WireError) in
      try VersionLog(message)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__VersionLog(), streamdiff__v1__version_log__init, log.fill)
  }
}

package struct VersionChangeResponse: WireMessage {
  package var log: VersionLog
  package var version: UInt64
  package var hasChanged: Bool
  package var damage: String

  package init(_ log: VersionLog, version: UInt64 = 0, hasChanged: Bool = false, damage: String = "") {
    self.damage = damage
    self.log = log
    self.version = version
    self.hasChanged = hasChanged
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__version_change__unpack) {
      message throws(WireError) in
      guard let log = message.log else { throw WireError(.malformed, "a version change has no log") }
      return Self(
        try VersionLog(log.pointee), version: message.version, hasChanged: message.changed != 0,
        damage: try ProtoCoding.string(message.damage, "damage"))
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__VersionChange(), streamdiff__v1__version_change__init) {
      $0.log = $1.message(streamdiff__v1__version_log__init, log.fill)
      $0.version = version
      $0.changed = hasChanged ? 1 : 0
      $0.damage = $1.string(damage)
    }
  }
}

package struct AmendRequest: WireMessage {
  package var keyspace: String
  package var ledger: ReleaseLedger

  package init(keyspace: String, ledger: ReleaseLedger) {
    self.keyspace = keyspace
    self.ledger = ledger
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__amend_request__unpack) { message throws(WireError) in
      Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"),
        ledger: try ReleaseLedger(field: [UInt8](message.ledger)))
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__AmendRequest(), streamdiff__v1__amend_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.ledger = $1.bytes(ledger.field)
    }
  }
}

package struct AmendResponse: WireMessage {
  package var isStored: Bool

  package init(isStored: Bool) { self.isStored = isStored }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__amend_response__unpack) {
      message throws(WireError) in
      Self(isStored: message.stored != 0)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__AmendResponse(), streamdiff__v1__amend_response__init) {
      message, _ in message.stored = isStored ? 1 : 0
    }
  }
}

extension ReleaseLedger {
  fileprivate init(field bytes: [UInt8]) throws(WireError) {
    guard let ledger = bytes.isEmpty ? ReleaseLedger() : ReleaseLedger(decoding: bytes) else {
      throw WireError(.malformed, "the ledger is invalid")
    }
    self = ledger
  }

  fileprivate var field: [UInt8] { isEmpty ? [] : encode() }
}

package struct DiffRequest: WireMessage {
  package var keyspace: String
  package var from: String
  package var to: String
  package var after: [UInt8] = []
  package var isLocal = false

  package init(keyspace: String, from: String, to: String) {
    self.keyspace = keyspace
    self.from = from
    self.to = to
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__diff_request__unpack) { message throws(WireError) in
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"),
        from: try ProtoCoding.string(message.from, "from"), to: try ProtoCoding.string(message.to, "to"))
      request.after = [UInt8](message.after)
      request.isLocal = message.local != 0
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__DiffRequest(), streamdiff__v1__diff_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.from = $1.string(from)
      $0.to = $1.string(to)
      $0.after = $1.bytes(after)
      $0.local = isLocal ? 1 : 0
    }
  }
}

package struct DiffResponse: WireMessage {
  /// The kinds in the order of their numbers, from 1.
  private static let kinds: [VersionDiff.Change.Kind] = [.added, .changed, .deleted]

  package var page: VersionDiff

  package init(_ page: VersionDiff) { self.page = page }

  /// Allows as much memory as a scan's page does, since a key can have one byte.
  package init(decoding bytes: ByteBuffer) throws(WireError) {
    page = try ProtoCoding.decode(bytes, amplification: 32, streamdiff__v1__diff_response__unpack) {
      message throws(WireError) in
      guard let from = message.from, let to = message.to, let kind = KeyspaceKind(message.kind) else {
        throw WireError(.malformed, "a diff lacks its versions or its kind")
      }
      var page = VersionDiff(from: try .init(from.pointee), to: try .init(to.pointee), kind: kind)
      for position in 0..<message.n_changes {
        let change = message.changes[position]!.pointee
        let number = Int(change.kind.rawValue)
        guard Self.kinds.indices.contains(number - 1) else {
          throw WireError(.malformed, "a difference has the unknown kind \(number)")
        }
        page.changes.append(VersionDiff.Change(key: [UInt8](change.key), kind: Self.kinds[number - 1]))
      }
      return page
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__DiffResponse(), streamdiff__v1__diff_response__init) {
      $0.from = $1.message(streamdiff__v1__version__init, page.from.fill)
      $0.to = $1.message(streamdiff__v1__version__init, page.to.fill)
      $0.kind = .init(page.kind)
      $0.n_changes = page.changes.count
      $0.changes = $1.messages(page.changes, streamdiff__v1__version_difference__init) {
        $0.key = $2.bytes($1.key)
        $0.kind = .init(rawValue: Self.kinds.firstIndex(of: $1.kind).map { UInt32($0 + 1) } ?? 0)
      }
    }
  }
}

extension VersionLog {
  fileprivate init(_ message: Streamdiff__V1__VersionLog) throws(WireError) {
    self.init()
    for position in 0..<message.n_versions {
      versions.append(try Version(message.versions[position]!.pointee))
    }
    kind = KeyspaceKind(message.kind) ?? .plain
    keep = Int(message.keep)
    if let draft = message.draft?.pointee {
      let writer = try ProtoCoding.string(draft.writer, "writer")
      self.draft = Draft(
        writer: writer.isEmpty ? nil : writer,
        retainedBytes: try ProtoCoding.count(draft.retained_bytes, "retained_bytes"))
    }
    let job = try ProtoCoding.string(message.job, "job")
    self.job = job.isEmpty ? nil : job
    let reason = try ProtoCoding.string(message.own_numbers, "own_numbers")
    ownNumbers = reason.isEmpty ? nil : reason
    index = try ProtoCoding.index(message.index, "index")
    moves = try Move.all(message.moves, count: message.n_moves)
    for position in 0..<message.n_other_tags {
      let tag = message.other_tags[position]!.pointee
      otherTags.append(
        TagHistory(moves: try Move.all(tag.moves, count: tag.n_moves), rollout: try BatchRollout(tag.rollout))
      )
    }
    rollout = try BatchRollout(message.rollout)
    wasStableRemoved = message.stable_removed != 0
    lacksDeployFiles = message.lacks_deploy_files != 0
    ledger = try ReleaseLedger(field: [UInt8](message.ledger))
    guard let fields = message.lineage?.pointee else { return }
    let named = try ProtoCoding.index(fields.named_index, "named_index")
    lineage = Lineage(
      epochs: Array(UnsafeBufferPointer(start: fields.epochs, count: fields.n_epochs)),
      ancestors: Array(UnsafeBufferPointer(start: fields.ancestors, count: fields.n_ancestors)),
      naming: named == .zero
        ? nil : .init(index: named, epoch: fields.named_epoch == 0 ? nil : fields.named_epoch))
    lineage?.detachedAt = try ProtoCoding.index(fields.detached_index, "detached_index")
    let candidateEpoch = fields.candidate_epoch == 0 ? nil : fields.candidate_epoch
    let start: LogIndex? = rollout?.id
    lineage?.candidate = start.map { Lineage.Naming(index: $0, epoch: candidateEpoch) }
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__VersionLog, _ arena: inout MessageArena) {
    message.n_versions = versions.count
    message.versions = arena.messages(versions, streamdiff__v1__version__init) { $1.fill(&$0, &$2) }
    message.kind = .init(kind)
    message.keep = UInt32(clamping: keep)
    if let draft {
      message.draft = arena.message(streamdiff__v1__draft__init) {
        $0.writer = $1.string(draft.writer ?? "")
        $0.retained_bytes = UInt64(clamping: draft.retainedBytes)
      }
    }
    message.rollout = rollout?.encoded(in: &arena)
    message.stable_removed = wasStableRemoved ? 1 : 0
    message.lacks_deploy_files = lacksDeployFiles ? 1 : 0
    message.ledger = arena.bytes(ledger.field)
    message.job = arena.string(job ?? "")
    message.own_numbers = arena.string(ownNumbers ?? "")
    message.index = index.rawValue
    message.n_moves = moves.count
    message.moves = arena.messages(moves, streamdiff__v1__tag_move__init) { $1.fill(&$0, &$2) }
    message.n_other_tags = otherTags.count
    message.other_tags = arena.messages(otherTags, streamdiff__v1__tag_history__init) { message, tag, arena in
      message.n_moves = tag.moves.count
      message.moves = arena.messages(tag.moves, streamdiff__v1__tag_move__init) { $1.fill(&$0, &$2) }
      message.rollout = tag.rollout?.encoded(in: &arena)
    }
    guard let lineage else { return }
    message.lineage = arena.message(streamdiff__v1__lineage__init) {
      ($0.n_epochs, $0.n_ancestors) = (lineage.epochs.count, lineage.ancestors.count)
      $0.epochs = $1.array(copying: lineage.epochs)
      $0.ancestors = $1.array(copying: lineage.ancestors)
      $0.detached_index = lineage.detachedAt.rawValue
      $0.named_index = lineage.naming?.index.rawValue ?? 0
      $0.named_epoch = lineage.naming?.epoch ?? 0
      $0.candidate_epoch = lineage.candidate?.epoch ?? 0
    }
  }
}

extension VersionLog.Move {
  fileprivate static func all(
    _ messages: UnsafeMutablePointer<UnsafeMutablePointer<Streamdiff__V1__TagMove>?>?, count: Int
  )
    throws(WireError) -> [Self]
  {
    var moves: [Self] = []
    for message in UnsafeBufferPointer(start: messages, count: count) {
      let fields = message!.pointee
      var move = Self(from: fields.from == 0 ? nil : fields.from, to: fields.to)
      (move.time, move.isRollback) = (fields.time, fields.rollback != 0)
      move.writer = try ProtoCoding.string(fields.writer, "writer")
      move.message = try ProtoCoding.string(fields.message, "message")
      move.index = try ProtoCoding.index(fields.index, "index")
      moves.append(move)
    }
    return moves
  }

  fileprivate func fill(_ move: inout Streamdiff__V1__TagMove, _ arena: inout MessageArena) {
    (move.from, move.to, move.time, move.rollback) = (from ?? 0, to, time, isRollback ? 1 : 0)
    move.index = index.rawValue
    move.writer = arena.string(writer)
    move.message = arena.string(message)
  }
}

extension VersionLog.Version {
  fileprivate init(_ version: Streamdiff__V1__Version) throws(WireError) {
    guard let root = try ProtoCoding.digest(version.root, "root") else {
      throw WireError(.malformed, "a version has no root")
    }
    self.init(number: version.number, root: root)
    entries = try ProtoCoding.count(version.entries, "entries")
    bytes = try ProtoCoding.count(version.bytes, "bytes")
    created = version.created
    writer = try ProtoCoding.string(version.writer, "writer")
    message = try ProtoCoding.string(version.message, "message")
    for position in 0..<version.n_tags { tags.append(try ProtoCoding.string(version.tags[position], "tags")) }
    retainedBytes = try ProtoCoding.count(version.retained_bytes, "retained_bytes")
    hasUnfinishedPush = version.unfinished_push != 0
    files = try ProtoCoding.files(version.files)
    isAdopted = version.adopted != 0
    for position in 0..<version.n_former_tags {
      formerTags.append(try ProtoCoding.string(version.former_tags[position], "former_tags"))
    }
  }

  fileprivate func fill(_ version: inout Streamdiff__V1__Version, _ arena: inout MessageArena) {
    version.number = number
    version.root = arena.bytes(root.bytes)
    version.entries = UInt64(entries)
    version.bytes = UInt64(bytes)
    version.created = created
    version.writer = arena.string(writer)
    version.message = arena.string(message)
    let names: [UnsafeMutablePointer<CChar>?] = tags.map { arena.string($0) }
    version.n_tags = names.count
    version.tags = arena.array(copying: names)
    let formerNames: [UnsafeMutablePointer<CChar>?] = formerTags.map { arena.string($0) }
    version.n_former_tags = formerNames.count
    version.former_tags = arena.array(copying: formerNames)
    version.retained_bytes = UInt64(clamping: retainedBytes)
    version.unfinished_push = hasUnfinishedPush ? 1 : 0
    version.adopted = isAdopted ? 1 : 0
    version.files = ProtoCoding.files(files, in: &arena)
  }
}
