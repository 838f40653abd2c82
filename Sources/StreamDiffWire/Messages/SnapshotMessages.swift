import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// The request metadata of reads at a snapshot. snapshot.proto describes it, and the messages below.
package enum SnapshotMetadata {
  package static let index = "streamdiff-snapshot"
  package static let lease = "streamdiff-lease"
  /// Makes a call read an older version of the keyspace.
  package static let version = "streamdiff-view-version"
}

package struct SnapshotRequest: WireMessage {
  package var index: LogIndex
  package var lease: String
  package var isLocal: Bool
  package var countsFiles: Bool

  package init(index: LogIndex = .zero, lease: String = "", isLocal: Bool = false, countsFiles: Bool = false)
  {
    self.index = index
    self.lease = lease
    self.isLocal = isLocal
    self.countsFiles = countsFiles
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__snapshot_request__unpack) {
      message throws(WireError) in
      Self(
        index: try ProtoCoding.index(message.index, "index"),
        lease: try ProtoCoding.string(message.lease, "lease", limit: 64), isLocal: message.local != 0,
        countsFiles: message.count_files != 0)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__SnapshotRequest(), streamdiff__v1__snapshot_request__init
    ) {
      $0.index = index.rawValue
      $0.lease = $1.string(lease)
      $0.local = isLocal ? 1 : 0
      $0.count_files = countsFiles ? 1 : 0
    }
  }
}

package struct SnapshotResponse: WireMessage {
  package var snapshots: [SnapshotInfo]
  package var leases: [SnapshotLease]

  package init(snapshots: [SnapshotInfo] = [], leases: [SnapshotLease] = []) {
    self.snapshots = snapshots
    self.leases = leases
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__snapshot_response__unpack) {
      message throws(WireError) in
      var response = Self()
      for position in 0..<message.n_snapshots {
        response.snapshots.append(try SnapshotInfo(message: message.snapshots[position]!.pointee))
      }
      for position in 0..<message.n_leases {
        let lease = message.leases[position]!.pointee
        response.leases.append(
          SnapshotLease(
            id: try ProtoCoding.string(lease.id, "id", limit: 64),
            index: try ProtoCoding.index(lease.index, "index"),
            holder: try ProtoCoding.string(lease.holder, "holder"),
            remaining: .milliseconds(lease.remaining_ms)))
      }
      return response
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__SnapshotResponse(), streamdiff__v1__snapshot_response__init
    ) {
      $0.n_snapshots = snapshots.count
      $0.snapshots = $1.messages(snapshots, streamdiff__v1__snapshot__init) { $1.fill(&$0, &$2) }
      $0.n_leases = leases.count
      $0.leases = $1.messages(leases, streamdiff__v1__lease__init) { message, lease, arena in
        message.id = arena.string(lease.id)
        message.index = lease.index.rawValue
        message.holder = arena.string(lease.holder)
        message.remaining_ms = UInt32((lease.remaining.seconds * 1000).rounded())
      }
    }
  }
}

package struct ViewResponse: WireMessage {
  package var view: LeasedView

  package init(_ view: LeasedView) { self.view = view }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__view_response__unpack) { message throws(WireError) in
      var reader = LittleEndianReader([UInt8](message.origin))
      guard let snapshot = message.view?.pointee, snapshot.n_keyspaces == message.n_keep,
        reader.u8() == ExportOrigin.version, let origin = ExportOrigin(reading: &reader)
      else { throw WireError(.malformed, "a view lacks its keyspaces, their versions or its origin") }
      var manifest = try SnapshotInfo(message: snapshot).manifest
      manifest.kind = .export
      var kept: [KeyspaceName: Int] = [:]
      for (position, keyspace) in manifest.keyspaces.enumerated() where message.keep[position] > 0 {
        kept[keyspace.name] = Int(message.keep[position])
      }
      var view = LeasedView(
        lease: try ProtoCoding.string(message.lease, "lease", limit: 64), manifest: manifest, origin: origin,
        keptVersions: kept, isComplete: message.complete != 0)
      for (position, keyspace) in manifest.keyspaces.prefix(message.n_top_modes).enumerated()
      where message.top_modes[position] != 0 {
        view.topModes[keyspace.name] = TopMode(ofDirectory: UInt16(message.top_modes[position] & 0o777))
      }
      for position in 0..<message.n_versions {
        guard let versions = message.versions[position]?.pointee,
          let name = KeyspaceName(try ProtoCoding.string(versions.keyspace, "keyspace"))
        else { throw WireError(.malformed, "a view has versions of an invalid keyspace") }
        view.lastVersions[name] = LastVersion(number: versions.last, time: versions.time)
        guard versions.history.len > 0 else { continue }
        guard
          let history = TaggedHistory(decoding: [UInt8](versions.history), ledger: [UInt8](versions.ledger)),
          history.head.position == manifest[name]?.position
        else { throw WireError(.malformed, "a view has invalid versions of keyspace \(name)") }
        view.histories[name] = history
      }
      return Self(view)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ViewResponse(), streamdiff__v1__view_response__init) {
      $0.view = $1.message(streamdiff__v1__snapshot__init) { SnapshotInfo(view.manifest).fill(&$0, &$1) }
      $0.lease = $1.string(view.lease)
      $0.complete = view.isComplete ? 1 : 0
      $0.origin = $1.bytes(view.origin.encode())
      $0.n_keep = view.manifest.keyspaces.count
      $0.keep = $1.array(copying: view.manifest.keyspaces.map { UInt32(view.keptVersions[$0.name] ?? 0) })
      $0.n_top_modes = view.manifest.keyspaces.count
      $0.top_modes = $1.array(
        copying: view.manifest.keyspaces.map { UInt32(view.topModes[$0.name]?.bits ?? 0) })
      let versions = view.lastVersions.sorted { $0.key < $1.key }
      $0.n_versions = versions.count
      $0.versions = $1.messages(versions, streamdiff__v1__view_versions__init) { message, entry, arena in
        message.keyspace = arena.string(entry.key.description)
        (message.last, message.time) = (entry.value.number, entry.value.time)
        message.history = arena.bytes(view.histories[entry.key]?.encode() ?? [])
        message.ledger = arena.bytes(view.histories[entry.key]?.encodeLedger() ?? [])
      }
    }
  }
}

extension SnapshotInfo {
  fileprivate init(message: Streamdiff__V1__Snapshot) throws(WireError) {
    self.init(
      SnapshotManifest(
        index: try ProtoCoding.index(message.index, "index"),
        kind: message.automatic != 0 ? .automatic : .manual,
        created: message.created, keyspaces: []))
    pinnedBytes = message.pinned_bytes
    let text = try ProtoCoding.string(message.damage, "damage")
    damage = text.isEmpty ? nil : text
    for number in 0..<message.n_keyspaces {
      let keyspace = message.keyspaces[number]!.pointee
      guard let name = KeyspaceName(try ProtoCoding.string(keyspace.name, "name")),
        let kind = KeyspaceKind(keyspace.kind), let root = try ProtoCoding.digest(keyspace.root, "root")
      else { throw WireError(.malformed, "a snapshot's keyspace lacks a valid name, kind or root") }
      let position = KeyspacePosition(
        root: root, entries: try ProtoCoding.count(keyspace.entries, "entries"),
        bytes: try ProtoCoding.count(keyspace.bytes, "bytes"))
      manifest.keyspaces.append(
        SnapshotManifest.Keyspace(
          name: name, kind: kind, position: position, hasUnfinishedPush: keyspace.unfinished_push != 0))
      manifest.keyspaces[number].files = try ProtoCoding.files(keyspace.files)
      guard let deadlines = keyspace.deadlines?.pointee else { continue }
      guard kind == .plain, let root = try ProtoCoding.digest(deadlines.root, "root") else {
        throw WireError(.malformed, "a snapshot's keyspace has invalid deadlines")
      }
      manifest.keyspaces[number] = manifest.keyspaces[number].with(
        deadlines: KeyspacePosition(
          root: root, entries: try ProtoCoding.count(deadlines.entries, "entries"),
          bytes: try ProtoCoding.count(deadlines.bytes, "bytes")))
    }
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__Snapshot, _ arena: inout MessageArena) {
    message.index = manifest.index.rawValue
    message.automatic = manifest.kind == .automatic ? 1 : 0
    message.created = manifest.created
    message.pinned_bytes = pinnedBytes
    message.damage = arena.string(damage ?? "")
    message.n_keyspaces = manifest.keyspaces.count
    message.keyspaces = arena.messages(manifest.keyspaces, streamdiff__v1__snapshot_keyspace__init) {
      $0.name = $2.string($1.name.description)
      $0.kind = .init($1.kind)
      $0.root = $2.bytes($1.root.bytes)
      $0.entries = UInt64($1.entries)
      $0.bytes = UInt64($1.bytes)
      $0.unfinished_push = $1.hasUnfinishedPush ? 1 : 0
      $0.files = ProtoCoding.files($1.files, in: &$2)
      guard let deadlines = $1.deadlines else { return }
      $0.deadlines = $2.message(streamdiff__v1__snapshot_deadlines__init) { message, arena in
        message.root = arena.bytes(deadlines.root.bytes)
        message.entries = UInt64(deadlines.entries)
        message.bytes = UInt64(deadlines.bytes)
      }
    }
  }
}

extension SnapshotStatus {
  init(_ message: Streamdiff__V1__SnapshotStatus) throws(WireError) {
    self.init()
    count = try ProtoCoding.count(message.count, "count")
    newest = LogIndex(message.newest)
    leases = try ProtoCoding.count(message.leases, "leases")
    breaker = try ProtoCoding.string(message.breaker, "breaker")
    waiting = try ProtoCoding.string(message.waiting, "waiting")
  }

  func message(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__SnapshotStatus> {
    arena.message(streamdiff__v1__snapshot_status__init) {
      $0.count = UInt64(count)
      $0.newest = newest.rawValue
      $0.leases = UInt64(leases)
      $0.breaker = $1.string(breaker)
      $0.waiting = $1.string(waiting)
    }
  }
}

package struct ProveResponse: WireMessage {
  package var value: [UInt8]?
  package var index = LogIndex.zero
  package var root = KeyspacePosition.empty.root
  package var proof = MerkleProof(leaf: [], path: [])
  package var deadline: KeyDeadline?
  /// The version that was read; `nil` if the keyspace is not versioned.
  package var version: UInt64?

  package init() {}

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__prove_response__unpack) {
      message throws(WireError) in
      let malformed = WireError(.malformed, "a proof has a missing or incomplete digest")
      var reader = LittleEndianReader([UInt8](message.leaf))
      var leaf: [Digest] = []
      while let digest = reader.digest() { leaf.append(digest) }
      guard reader.remaining == 0, let root = try ProtoCoding.digest(message.root, "root") else {
        throw malformed
      }
      var path: [MerkleProof.Step] = []
      for position in 0..<message.n_path {
        let step = message.path[position]!.pointee
        guard let sibling = try ProtoCoding.digest(step.sibling, "sibling") else { throw malformed }
        path.append(MerkleProof.Step(sibling: sibling, isLeft: step.left != 0))
      }
      var response = Self()
      if message.found != 0 { response.value = [UInt8](message.value) }
      response.index = LogIndex(message.index)
      response.root = root
      response.version = message.version == 0 ? nil : message.version
      response.deadline = try ProtoCoding.deadline(ofKey: message.deadline_ms)
      response.proof = MerkleProof(leaf: leaf, path: path)
      return response
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ProveResponse(), streamdiff__v1__prove_response__init) {
      $0.found = value == nil ? 0 : 1
      $0.value = $1.bytes(value ?? [])
      $0.index = index.rawValue
      $0.root = $1.bytes(root.bytes)
      $0.version = version ?? 0
      $0.deadline_ms = deadline?.unixMilliseconds ?? 0
      $0.leaf = $1.bytes(proof.leaf.flatMap(\.bytes))
      $0.n_path = proof.path.count
      $0.path = $1.messages(proof.path, streamdiff__v1__proof_step__init) {
        $0.sibling = $2.bytes($1.sibling.bytes)
        $0.left = $1.isLeft ? 1 : 0
      }
    }
  }
}

package struct ExportRequest: WireMessage {
  package var isLocal: Bool
  package var rollback: String
  package var readsDeadlines: Bool
  package var readsVersions: Bool
  package var skipsDamaged: Bool
  package var checksFirst: Bool
  package var keepsVersions: Bool

  package init(
    isLocal: Bool = false, rollback: String = "", readsDeadlines: Bool = true, readsVersions: Bool = true,
    skipsDamaged: Bool = false, checksFirst: Bool = false, keepsVersions: Bool = false
  ) {
    (self.skipsDamaged, self.checksFirst) = (skipsDamaged, checksFirst)
    self.keepsVersions = keepsVersions
    self.readsDeadlines = readsDeadlines
    self.readsVersions = readsVersions
    self.isLocal = isLocal
    self.rollback = rollback
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__export_request__unpack) {
      message throws(WireError) in
      Self(
        isLocal: message.local != 0, rollback: try ProtoCoding.string(message.rollback, "rollback"),
        readsDeadlines: message.reads_deadlines != 0, readsVersions: message.reads_versions != 0,
        skipsDamaged: message.skips_damaged != 0, checksFirst: message.checks_first != 0,
        keepsVersions: message.keeps_versions != 0)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ExportRequest(), streamdiff__v1__export_request__init) {
      $0.local = isLocal ? 1 : 0
      $0.rollback = $1.string(rollback)
      $0.reads_deadlines = readsDeadlines ? 1 : 0
      $0.keeps_versions = keepsVersions ? 1 : 0
      $0.reads_versions = readsVersions ? 1 : 0
      ($0.skips_damaged, $0.checks_first) = (skipsDamaged ? 1 : 0, checksFirst ? 1 : 0)
    }
  }
}

package struct ExportResponse: WireMessage {
  package var data: [UInt8]
  package var bytesRead: UInt64
  package var bytesTotal: UInt64
  /// Where the index ends in a file with versions; 0 before the index, and in other files.
  package var versionsOffset: UInt64

  package init(data: [UInt8], bytesRead: UInt64, bytesTotal: UInt64, versionsOffset: UInt64 = 0) {
    self.versionsOffset = versionsOffset
    self.data = data
    self.bytesRead = bytesRead
    self.bytesTotal = bytesTotal
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__export_response__unpack) { message in
      Self(
        data: [UInt8](message.data), bytesRead: message.bytes_read, bytesTotal: message.bytes_total,
        versionsOffset: message.versions_offset)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.lend(data) { data in
      ProtoCoding.encode(
        into: &buffer, Streamdiff__V1__ExportResponse(), streamdiff__v1__export_response__init
      ) {
        message, _ in
        message.data = data
        message.bytes_read = bytesRead
        message.bytes_total = bytesTotal
        message.versions_offset = versionsOffset
      }
    }
  }
}
