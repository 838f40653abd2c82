package import StreamDiffCore

/// One version of a repository: its keyspaces, and where their content is.
package struct RepositoryManifest: Hashable, Sendable {
  package enum Origin: Hashable, Sendable {
    /// Pushed without a server.
    case push
    /// All keyspaces are as they were at `index`. `history` is `nil` if the server reported none.
    case backup(index: LogIndex, history: HistoryID?)
  }

  /// A sorted set of puts and deletions.
  package struct Layer: Hashable, Sendable {
    /// The parts of its `LayerTable`.
    package var table: [ObjectReference]
    package var puts: Int
    package var deletions: Int
    /// The size of its keys and values.
    package var plainBytes: Int
    /// The size of all its objects.
    package var storedBytes: Int

    package init(table: [ObjectReference], puts: Int, deletions: Int, plainBytes: Int, storedBytes: Int) {
      (self.table, self.puts, self.deletions) = (table, puts, deletions)
      (self.plainBytes, self.storedBytes) = (plainBytes, storedBytes)
    }
  }

  /// A shortcut between two roots. The parts, joined, are a `RootPatch`.
  package struct Patch: Hashable, Sendable {
    package var from: Digest
    package var to: Digest
    package var parts: [ObjectReference]

    package init(from: Digest, to: Digest, parts: [ObjectReference]) {
      (self.from, self.to, self.parts) = (from, to, parts)
    }

    package var storedBytes: Int { parts.reduce(0) { $0 + $1.bytes } }
  }

  package struct Keyspace: Hashable, Sendable {
    package var name: KeyspaceName
    package var kind: KeyspaceKind
    package var position: KeyspacePosition
    package var isArchive: Bool
    /// How many versions the keyspace retained on its server; `nil` if it was not versioned.
    package var keptVersions: Int?
    /// `nil` if the keyspace has never been versioned, or release 0.3.0 took part in the backup.
    package var lastVersion: LastVersion?
    /// `nil` unless the keyspace was versioned, and neither the backup's client nor its server was release 0.3.0.
    package var history: StoredHistory?
    package var hasUnfinishedPush: Bool
    /// The mode of the pushed directory. A backup of all keyspaces also has one for each version, in `KeyspaceName.reserved`.
    package var topMode: TopMode = .open
    /// The base first. The last layer that has a key decides it.
    package var layers: [Layer]
    /// The oldest first.
    package var patches: [Patch]

    package init(
      name: KeyspaceName, kind: KeyspaceKind, position: KeyspacePosition, isArchive: Bool = false,
      keptVersions: Int? = nil, hasUnfinishedPush: Bool = false, layers: [Layer] = [], patches: [Patch] = []
    ) {
      (self.name, self.kind, self.position, self.isArchive) = (name, kind, position, isArchive)
      (self.keptVersions, self.hasUnfinishedPush) = (keptVersions, hasUnfinishedPush)
      (self.layers, self.patches) = (layers, patches)
    }
  }

  package var version: UInt64
  /// Unix seconds on the writer's clock.
  package var time: UInt64
  /// Any text of the user. Escape it before printing it.
  package var message: String
  package var origin: Origin
  /// Sorted by name. It includes `NAME@deadlines` for each keyspace that has deadlines.
  package var storedKeyspaces: [Keyspace]

  /// The keyspaces that listings show.
  package var listedKeyspaces: [Keyspace] { keyspaces.filter { $0.name != .reserved } }
  /// The keyspaces that users can name.
  package var keyspaces: [Keyspace] { storedKeyspaces.filter { !$0.name.isHidden } }

  package init(version: UInt64, time: UInt64, message: String, origin: Origin, keyspaces: [Keyspace]) {
    (self.version, self.time, self.message, self.origin) = (version, time, message, origin)
    storedKeyspaces = keyspaces.sorted { $0.name < $1.name }
  }

  package subscript(name: KeyspaceName) -> Keyspace? {
    let position = storedKeyspaces.partitioningIndex { $0.name >= name }
    return storedKeyspaces[position...].first.flatMap { $0.name == name ? $0 : nil }
  }

  /// The objects that the manifest names itself. The tables among them name the others.
  var references: [ObjectReference] {
    storedKeyspaces.flatMap { $0.layers.flatMap(\.table) + $0.patches.flatMap(\.parts) }
      + storedKeyspaces.flatMap { $0.history?.objects ?? [] }
  }
}

///     features | version | time | message | origin | keyspaces
extension RepositoryManifest {
  private var features: [RepositoryFeature] {
    storedKeyspaces.contains(where: \.name.isHidden) ? [.deadlines] : []
  }

  package var encoded: [UInt8] {
    var writer = FieldWriter()
    writer.requiredFeatures(features)
    writer.number(version)
    writer.number(time)
    writer.counted(message.utf8)
    origin.write(to: &writer)
    writer.list(storedKeyspaces) { $0.write(to: &$1, in: origin) }
    return writer.bytes
  }

  package init(decoding body: [UInt8]) throws(RepositoryError) {
    var reader = FieldReader(body[...], of: "a manifest")
    let listed = try reader.requiredFeatures(among: [.deadlines])
    version = UInt64(try reader.number("version"))
    time = UInt64(try reader.number("time"))
    let text = try reader.counted("length of the message", atMost: RepositoryLimits.messageBytes)
    guard let message = String(validating: text, as: UTF8.self) else {
      throw reader.malformed("its message is not UTF-8")
    }
    self.message = message
    origin = try Origin.read(from: &reader)
    storedKeyspaces = try reader.list(
      "number of keyspaces", atMost: RepositoryLimits.keyspaces, Keyspace.read)
    try reader.end()
    for (position, keyspace) in storedKeyspaces.enumerated() {
      storedKeyspaces[position].history = StoredHistory(
        taking: &storedKeyspaces[position].patches, at: keyspace.position.root, in: origin)
    }
    guard zip(storedKeyspaces, storedKeyspaces.dropFirst()).allSatisfy({ $0.name < $1.name }) else {
      throw reader.malformed("its keyspaces are not in order")
    }
    guard listed == features else { throw reader.malformed("its features do not match its keyspaces") }
    var (entries, bytes) = (0, 0)
    for keyspace in storedKeyspaces {
      guard !keyspace.name.isHidden || holdsDeadlines(keyspace) else {
        throw reader.malformed("\(keyspace.name) does not hold the deadlines of a plain keyspace")
      }
      entries += keyspace.layers.reduce(keyspace.position.entries) { $0 + $1.puts + $1.deletions }
      bytes += keyspace.layers.reduce(keyspace.position.bytes) { $0 + $1.plainBytes + $1.storedBytes }
      guard max(entries, bytes) <= 1 << 60 else { throw reader.malformed("its totals are too large") }
    }
  }

  private func holdsDeadlines(_ keyspace: Keyspace) -> Bool {
    guard let owner = keyspace.name.deadlinesOwner.flatMap({ self[$0] }) else { return false }
    let count = keyspace.position.entries
    return owner.kind == .plain && keyspace.kind == .plain && count > 0 && count <= owner.position.entries
  }
}

/// `0`, or `1 | index`, or `2 | index | group`, or `3 | index | group | epoch`
extension RepositoryManifest.Origin {
  fileprivate func write(to writer: inout FieldWriter) {
    guard case .backup(let index, let history) = self else { return writer.number(0) }
    let ids = [history?.group.bytes, history?.epoch?.bytes].compactMap(\.self)
    writer.number(1 + ids.count)
    writer.number(index.rawValue)
    for id in ids { writer.raw(id) }
  }

  fileprivate static func read(from reader: inout FieldReader) throws(RepositoryError) -> Self {
    let tag = try reader.number("kind of origin", atMost: 3)
    guard tag > 0 else { return .push }
    let index = LogIndex(UInt64(try reader.number("log index", atMost: Int(LogIndex.maximum.rawValue / 2))))
    guard tag > 1 else { return .backup(index: index, history: nil) }
    var history = HistoryID(group: try reader.id())
    if tag > 2 { history.epoch = try reader.id() as EpochID }
    return .backup(index: index, history: history)
  }
}

///     name | kind | root | entries | bytes | archive | unfinished push | versioned | [kept versions] | layers | patches
///     layer: table | puts | deletions | plain bytes | stored bytes
///     patch: from | to | parts
extension RepositoryManifest.Keyspace {
  fileprivate func write(to writer: inout FieldWriter, in origin: RepositoryManifest.Origin) {
    writer.counted(name.description.utf8)
    writer.number(Int(kind.rawValue))
    writer.digest(position.root)
    for number in [position.entries, position.bytes] { writer.number(number) }
    for flag in [isArchive, hasUnfinishedPush, keptVersions != nil] { writer.flag(flag) }
    if let keptVersions { writer.number(keptVersions) }
    writer.list(layers) { layer, writer in
      writer.list(layer.table) { $0.write(to: &$1) }
      for number in [layer.puts, layer.deletions, layer.plainBytes, layer.storedBytes] {
        writer.number(number)
      }
    }
    let versions: [RepositoryManifest.Patch] = history?.asPatches(at: position.root, in: origin) ?? []
    let marks: [RepositoryManifest.Patch] = [lastVersion?.asPatch, topMode.asPatch].compactMap(\.self)
    writer.list(marks + versions + patches) { patch, writer in
      writer.digest(patch.from)
      writer.digest(patch.to)
      writer.list(patch.parts) { $0.write(to: &$1) }
    }
  }

  fileprivate static func read(from reader: inout FieldReader) throws(RepositoryError) -> Self {
    let text = try reader.counted("length of a keyspace's name", atMost: Int(UInt8.max))
    guard !text.isEmpty, let name = KeyspaceName(stored: String(decoding: text, as: UTF8.self)),
      let kind = KeyspaceKind(rawValue: UInt8(try reader.number("kind of a keyspace", atMost: 255)))
    else { throw reader.malformed("the name or the kind of a keyspace is invalid") }
    let position = KeyspacePosition(
      root: try reader.digest(), entries: try reader.number("number of entries"),
      bytes: try reader.number("size of a keyspace"))
    var keyspace = Self(name: name, kind: kind, position: position)
    keyspace.isArchive = try reader.flag()
    keyspace.hasUnfinishedPush = try reader.flag()
    if try reader.flag() {
      keyspace.keptVersions = try reader.number("number of kept versions", atMost: Int(Int32.max))
    }
    keyspace.layers = try reader.list("number of layers", atMost: RepositoryLimits.layers) {
      reader throws(RepositoryError) in
      RepositoryManifest.Layer(
        table: try reader.list("number of parts", atMost: RepositoryLimits.tableParts, ObjectReference.read),
        puts: try reader.number("number of puts"), deletions: try reader.number("number of deletions"),
        plainBytes: try reader.number("size of a layer"), storedBytes: try reader.number("size of a layer"))
    }
    keyspace.patches = try reader.list("number of patches", atMost: RepositoryLimits.patches) {
      reader throws(RepositoryError) in
      RepositoryManifest.Patch(
        from: try reader.digest(), to: try reader.digest(),
        parts: try reader.list("number of parts", atMost: RepositoryLimits.patchParts, ObjectReference.read))
    }
    keyspace.lastVersion = keyspace.patches.first.flatMap(LastVersion.init)
    if keyspace.lastVersion != nil { keyspace.patches.removeFirst() }
    keyspace.topMode = keyspace.patches.first.flatMap(TopMode.init) ?? .open
    if keyspace.topMode != .open { keyspace.patches.removeFirst() }
    return keyspace
  }
}

/// Release 0.3.0 refuses further fields, but ignores a patch that leads to no root. The first patch therefore holds the
/// last version if it has no parts, and both of its roots are `"last version" and 4 zeros | number u64 | time u64`.
extension LastVersion {
  private static let magic: [UInt8] = Array("last version".utf8) + [0, 0, 0, 0]

  fileprivate var asPatch: RepositoryManifest.Patch {
    let bytes: [UInt8] = Self.magic + [UInt8](littleEndian: number) + [UInt8](littleEndian: time)
    let root: Digest = bytes.withUnsafeBytes { Digest(copying: $0.bytes) }
    return RepositoryManifest.Patch(from: root, to: root, parts: [])
  }

  fileprivate init?(_ patch: RepositoryManifest.Patch) {
    var reader = LittleEndianReader(patch.from.bytes.dropFirst(Self.magic.count))
    guard let number = reader.u64(), let time = reader.u64() else { return nil }
    self.init(number: number, time: time)
    guard asPatch == patch else { return nil }
  }
}

/// Released machines refuse further fields and keyspaces, but ignore a patch that leads to no root. The first patch
/// therefore holds a private directory's mode if it has no parts, and both of its roots are `"top mode" and 22 zeros | mode u16`.
extension TopMode {
  private static let magic: [UInt8] = Array("top mode".utf8) + [UInt8](repeating: 0, count: 22)

  fileprivate var asPatch: RepositoryManifest.Patch? {
    guard self != .open else { return nil }
    let bytes: [UInt8] = Self.magic + [UInt8](littleEndian: bits)
    let root: Digest = bytes.withUnsafeBytes { Digest(copying: $0.bytes) }
    return RepositoryManifest.Patch(from: root, to: root, parts: [])
  }

  fileprivate init?(_ patch: RepositoryManifest.Patch) {
    var reader = LittleEndianReader(patch.from.bytes.dropFirst(Self.magic.count))
    guard let bits = reader.u16() else { return nil }
    self.init(ofDirectory: bits)
    guard asPatch == patch else { return nil }
  }
}
