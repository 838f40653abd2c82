import StreamDiffCore

/// The objects of a version that the storage has lost or cut short. Writers look for them before they build on a version,
/// because they never read its values, and have its indexes in a cache. Only `RepositoryCheck` finds changed bytes.
struct LostObjects: Sendable {
  /// A listing takes fewer requests than asking for each object, unless there are this many versions for each.
  private static let versionsPerObject = 32

  /// Describes one of the losses.
  let symptom: String
  /// Empty if only the manifest is lost.
  let keyspaces: Set<KeyspaceName>

  /// Looks at the manifest of the latest version, and at the layers and tagged versions of these keyspaces of it.
  /// - Returns: `nil` if nothing is lost.
  /// - Throws: `.conflict` if the head has changed, since a prune may then have deleted the objects.
  static func find(in keyspaces: [RepositoryManifest.Keyspace], of catalog: Catalog) async throws -> Self? {
    guard let version = catalog.head.versions.last else { return nil }
    let layers = keyspaces.flatMap { keyspace in keyspace.layers.map { (keyspace.name, $0) } }
    let tables = try await CodecThreads.map(layers) { _, layer in
      try await damage { try await catalog.objects(of: layer) }
    }
    let objects = tables.flatMap { (try? $0.get()) ?? [] } + keyspaces.flatMap { $0.history?.objects ?? [] }
    let symptoms = try await symptoms(of: objects + [version.manifest], in: catalog)
    var (first, damaged) = (symptoms[version.manifest], Set<KeyspaceName>())
    for ((name, _), table) in zip(layers, tables) {
      let symptom =
        switch table {
        case .success(let objects): objects.compactMap { symptoms[$0] }.first
        case .failure(let error): Optional(error.symptom)
        }
      if symptom != nil { damaged.insert(name) }
      first = first ?? symptom
    }
    for keyspace in keyspaces {
      guard let symptom = keyspace.history?.objects.compactMap({ symptoms[$0] }).first else { continue }
      damaged.insert(keyspace.name)
      first = first ?? symptom
    }
    guard let first else { return nil }
    guard try await catalog.repository.read(ifChangedSince: catalog) == nil else {
      throw RepositoryError(.conflict, "another writer has changed the repository meanwhile: try again")
    }
    return Self(symptom: first, keyspaces: damaged)
  }

  /// - Returns: what is wrong with each of the objects that are missing or have another size.
  static func symptoms(of objects: [ObjectReference], in catalog: Catalog) async throws
    -> [ObjectReference: String]
  {
    var suspects = Dictionary(objects.map { ($0.name, $0) }) { first, _ in first }
    if catalog.head.versions.count + catalog.head.retired.count <= versionsPerObject * suspects.count {
      do {
        try await catalog.repository.store.listInParts { listed in
          for object in listed where suspects[object.name]?.bytes == object.size {
            suspects[object.name] = nil
          }
        }
      } catch let error as ObjectStoreError where [.unsupported, .denied].contains(error.code) {}
    }
    let unlisted = suspects.values.sorted { $0.name < $1.name }
    let lastBytes = try await CodecThreads.map(unlisted) { object in
      try await damage {
        try await catalog.repository.source.uncheckedRange(
          max(0, object.bytes - 1)..<object.bytes, of: object)
      }
    }
    var symptoms: [ObjectReference: String] = [:]
    for case (let object, .failure(let error)) in zip(unlisted, lastBytes) {
      symptoms[object] = error.symptom
    }
    return symptoms
  }

  private static func damage<Value>(in read: () async throws -> Value) async throws
    -> Result<Value, RepositoryError>
  {
    do {
      let value = try await read()
      return .success(value)
    } catch {
      guard let damage = RepositoryError(damageIn: error) else { throw error }
      return .failure(damage)
    }
  }
}
