import StreamDiffCore

/// Remembers which objects each version needs. Manifests and tables never change, so each is read and checked once.
///
/// A version usually inherits from its predecessor, so a range of versions covers the users of a layer or a patch. Keeping that
/// range makes memory grow with what was written, and not with the versions times their layers. A wider range only deletes less.
struct Inventory {
  private struct Contents {
    let version: RepositoryHead.Version
    let keyspaces: [KeyspaceName]
    let emptyKeyspaces: [KeyspaceName]
    /// For each of `keyspaces`; `nil` for a pushed version, whose deletions the user has allowed.
    let entries: [Int]?
    let withDeadlines: [KeyspaceName]
  }

  private enum Part: Hashable {
    case layer(RepositoryManifest.Layer)
    case patch([ObjectReference])
    case history(ObjectReference)
  }

  /// Manifests that are in memory at a time.
  private static let batch = 64

  private var contents: [UInt64: Contents] = [:]
  /// The losses from a version to the listed one after it.
  private var losses: [UInt64: (next: UInt64, entries: [KeyspaceName: Int])] = [:]
  private var users: [Part: ClosedRange<UInt64>] = [:]
  private var layers: [RepositoryManifest.Layer: [ObjectReference]] = [:]

  /// - Parameter isOnStable: see `HeadLedger`. It does not apply to backups.
  mutating func candidates(
    _ versions: [RepositoryHead.Version], in catalog: Catalog, isOnStable: [UInt64: Bool]
  ) async throws
    -> [RetentionPolicy.Candidate]
  {
    try await read(versions, in: catalog)
    let listed: [Contents] = versions.compactMap { contents[$0.number] }
    for (old, new) in zip(listed, listed.dropFirst())
    where losses[old.version.number]?.next != new.version.number {
      losses[old.version.number] = (
        new.version.number, try await Self.losses(from: old, to: new, in: catalog)
      )
    }
    return listed.map {
      var candidate = RetentionPolicy.Candidate(
        number: $0.version.number, time: $0.version.time, keyspaces: $0.keyspaces,
        emptyKeyspaces: $0.emptyKeyspaces)
      candidate.losses = losses[$0.version.number]?.entries ?? [:]
      if $0.entries == nil { candidate.isOnStable = isOnStable[$0.version.number] }
      return candidate
    }
  }

  /// Finds the losses of which the backup of `new` would warn.
  private static func losses(from old: Contents, to new: Contents, in catalog: Catalog) async throws
    -> [KeyspaceName: Int]
  {
    var losses: [KeyspaceName: Int] = [:]
    let later = Dictionary(uniqueKeysWithValues: zip(new.keyspaces, new.entries ?? []))
    for (name, entries) in zip(old.keyspaces, old.entries ?? [])
    where KeyspaceLoss.isNotable(from: entries, to: later[name] ?? 0) {
      var due = 0
      if old.withDeadlines.contains(name),
        let time = KeyDeadline(unixMilliseconds: new.version.time * 1000 + 999),
        let deadlines = try await catalog.manifest(of: old.version)[name.deadlines]
      {
        due = try await KeyspaceLoss.dueKeys(at: time) { try await catalog.content(of: deadlines) }
      }
      if KeyspaceLoss.isNotable(from: entries - due, to: later[name] ?? 0) { losses[name] = entries }
    }
    return losses
  }

  /// All objects of these versions.
  mutating func objects(of versions: [RepositoryHead.Version], withPatches: Bool, in catalog: Catalog)
    async throws -> [ObjectReference]
  {
    try await read(versions, in: catalog)
    let numbers = versions.map(\.number).sorted()
    var objects = versions.map(\.manifest)
    var unread: [(layer: RepositoryManifest.Layer, users: ClosedRange<UInt64>)] = []
    for (part, range) in users {
      guard numbers.first(in: range) != nil else { continue }
      switch part {
      case .patch(let parts): if withPatches { objects += parts }
      case .history(let object): objects.append(object)
      case .layer(let layer):
        if let known = layers[layer] { objects += known } else { unread.append((layer, range)) }
      }
    }
    let tables = try await CodecThreads.map(unread) { layer, users in
      try await Self.reading(users) { try await catalog.objects(of: layer) }
    }
    for (entry, table) in zip(unread, tables) { layers[entry.layer] = table }
    return objects + tables.joined()
  }

  private mutating func read(_ versions: [RepositoryHead.Version], in catalog: Catalog) async throws {
    forget(allBut: catalog.head.versions + catalog.head.retired.map(\.version))
    var unread = versions.filter { contents[$0.number] == nil }[...]
    var last: Contents?
    while !unread.isEmpty {
      let batch = Array(unread.prefix(Self.batch))
      unread = unread.dropFirst(Self.batch)
      let manifests = try await CodecThreads.map(batch) { version in
        try await Self.reading(version.number...version.number) { try await catalog.manifest(of: version) }
      }
      for (version, manifest) in zip(batch, manifests) {
        let names = manifest.keyspaces.map(\.name)
        let empty = manifest.keyspaces.filter { $0.position.entries == 0 }.map(\.name)
        // Neighbors nearly always have the same names, and then share their storage.
        let previous = contents[version.number - 1] ?? last
        last = Contents(
          version: version,
          keyspaces: [previous?.keyspaces].compactMap(\.self).first { $0 == names } ?? names,
          emptyKeyspaces: [previous?.emptyKeyspaces].compactMap(\.self).first { $0 == empty } ?? empty,
          entries: manifest.origin == .push ? nil : manifest.keyspaces.map(\.position.entries),
          withDeadlines: manifest.storedKeyspaces.compactMap(\.name.deadlinesOwner))
        contents[version.number] = last
        for keyspace in manifest.storedKeyspaces {
          let history: [Part] = keyspace.history?.objects.map(Part.history) ?? []
          for part in keyspace.layers.map(Part.layer) + keyspace.patches.map({ .patch($0.parts) }) + history {
            let range = users[part] ?? version.number...version.number
            users[part] = min(range.lowerBound, version.number)...max(range.upperBound, version.number)
          }
        }
      }
    }
  }

  private mutating func forget(allBut listed: [RepositoryHead.Version]) {
    // A rebuilt head may give a number to another manifest.
    if listed.contains(where: { contents[$0.number]?.version ?? $0 != $0 }) { self = Inventory() }
    let numbers = listed.map(\.number).sorted()
    contents = contents.filter { numbers.first(in: $0.key...$0.key) != nil }
    losses = losses.filter { contents[$0.key] != nil }
    users = users.filter { numbers.first(in: $0.value) != nil }
    layers = layers.filter { users[.layer($0.key)] != nil }
  }

  private static func reading<Value>(_ numbers: ClosedRange<UInt64>, _ body: () async throws -> Value)
    async throws -> Value
  {
    do { return try await body() } catch {
      guard let damage = RepositoryError(damageIn: error)?.symptom else { throw error }
      let (noun, text) =
        numbers.count == 1
        ? ("version", "\(numbers.lowerBound)") : ("versions", "\(numbers.lowerBound)-\(numbers.upperBound)")
      throw RepositoryError(
        .damaged,
        "nothing was pruned, because \(noun) \(text) cannot be read: \(damage). "
          + "Put the object back, or give the \(noun) up with --forget \(text)")
    }
  }
}

extension [UInt64] {
  /// The array must be sorted.
  fileprivate func first(in range: ClosedRange<UInt64>) -> UInt64? {
    let position = partitioningIndex { $0 >= range.lowerBound }
    return position < count && range.contains(self[position]) ? self[position] : nil
  }
}
