import StreamDiffCore
package import StreamDiffFiles

/// Finds all damage in the listed versions of a repository. It reads each object once, however many versions share it, and
/// always from the storage: a local cache would hide a loss.
package struct RepositoryCheck {
  package struct Damage: Equatable, Sendable {
    /// `nil` if intact objects contradict each other.
    package var object: String?
    package var detail: String
    /// Restores never read patches, and pulls can do without them.
    package var isInPatch = false
    /// A restore with `--no-versions` does not read the tagged versions.
    package var isInTaggedVersions = false
    /// In ascending order.
    package var versions: [UInt64] = []
    /// Set if the storage withholds the object, which may well be intact.
    package var denial: ObjectStoreError?
  }

  package struct Result: Sendable {
    package let catalog: Catalog
    package var damages: [Damage] = []
    /// The objects that the storage withholds. Each has a `denial`.
    package var unavailable: [Damage] = []
    /// What the latest version lacks because of damage on its server.
    package var gaps: BackupGaps = BackupGaps()
    package var objects = 0
    package var bytes = 0

    /// The versions that cannot be restored completely.
    package var damagedVersions: [UInt64] { Self.versions(needing: damages) }

    /// The versions that cannot be restored until the storage delivers their objects again.
    package var unavailableVersions: [UInt64] { Self.versions(needing: unavailable) }

    private static func versions(needing objects: [Damage]) -> [UInt64] {
      Set(objects.filter { !$0.isInPatch }.flatMap(\.versions)).sorted()
    }
  }

  /// What is known about a layer: `reader` is `nil` if it is damaged, and in a quick check.
  private struct CheckedLayer {
    var damages: [Damage] = []
    var reader: LayerReader?
  }

  private let catalog: Catalog
  private let isQuick: Bool
  private let meter: ScanMeter
  /// The size of each object, if a quick check can list them.
  private var sizes: [String: Int]?
  private var counted: Set<ObjectReference> = []
  /// Those of the version before. The next version adds to them or replaces them, and takes nothing from older ones.
  private var layers: [RepositoryManifest.Layer: CheckedLayer] = [:]
  private var patches: [RepositoryManifest.Patch: [Damage]] = [:]
  private var contents: [KeyspaceName: RepositoryContent] = [:]
  private var histories = HistoryCheck()
  private var gaps: BackupGaps = BackupGaps()

  /// - Parameter isQuick: read only manifests and tables, and check the size of all other objects.
  package static func run(on repository: Repository, isQuick: Bool, meter: ScanMeter = ScanMeter())
    async throws -> Result
  {
    var result = try await run(on: repository.read(), isQuick: isQuick, meter: meter)
    guard !result.damages.isEmpty || !result.unavailable.isEmpty else { return result }
    // A prune may have removed versions meanwhile.
    let current = try await repository.read()
    let listed = Set(current.head.versions.map(\.number))
    func stillNeeded(_ damage: Damage) -> Damage? {
      var damage = damage
      damage.versions.removeAll { !listed.contains($0) }
      return damage.versions.isEmpty ? nil : damage
    }
    result.damages = result.damages.compactMap(stillNeeded)
    result.unavailable = result.unavailable.compactMap(stillNeeded)
    return result
  }

  static func run(on catalog: Catalog, isQuick: Bool, meter: ScanMeter = ScanMeter()) async throws -> Result {
    let uncached = Repository(catalog.repository.store, keys: catalog.repository.keys, local: .none)
    var check = RepositoryCheck(
      catalog: Catalog(uncached, catalog.head, signer: catalog.signer, seen: catalog.seen, tag: catalog.tag),
      isQuick: isQuick, meter: meter)
    if isQuick { check.sizes = try await sizes(in: uncached.store) }
    var result = Result(catalog: catalog)
    var positions: [String: Int] = [:]
    for version in catalog.head.versions {
      for damage in try await check.damages(of: version) {
        let position = positions[damage.detail] ?? result.damages.count
        if positions.updateValue(position, forKey: damage.detail) == nil { result.damages.append(damage) }
        if result.damages[position].versions.last != version.number {
          result.damages[position].versions.append(version.number)
        }
      }
    }
    result.gaps = check.gaps
    result.unavailable = result.damages.filter { $0.denial != nil }
    result.damages.removeAll { $0.denial != nil }
    (result.objects, result.bytes) = (check.counted.count, check.counted.reduce(0) { $0 + $1.bytes })
    return result
  }

  private static func sizes(in store: any ObjectStore) async throws -> [String: Int]? {
    do {
      let listed = try await store.listAll(prefix: ObjectReference.prefix)
      return Dictionary(listed.map { ($0.name, $0.size) }) { first, _ in first }
    } catch let error as ObjectStoreError where [.unsupported, .denied].contains(error.code) {
      return nil
    }
  }

  private mutating func damages(of version: RepositoryHead.Version) async throws -> [Damage] {
    count([version.manifest])
    gaps = BackupGaps()
    let manifest: RepositoryManifest
    do { manifest = try await catalog.manifest(of: version) } catch {
      return [try Damage(error, in: version.manifest)]
    }
    gaps = manifest.gaps
    let (earlierLayers, earlierContents) = (exchange(&layers, with: [:]), exchange(&contents, with: [:]))
    var damages: [Damage] = []
    for keyspace in manifest.storedKeyspaces {
      for layer in keyspace.layers where layers[layer] == nil {
        layers[layer] = if let known = earlierLayers[layer] { known } else { try await check(layer) }
      }
      let checked = keyspace.layers.compactMap { layers[$0] }
      damages += checked.flatMap(\.damages)
      for patch in keyspace.patches {
        if patches[patch] == nil { patches[patch] = try await check(patch) }
        damages += patches[patch] ?? []
      }
      guard !isQuick, checked.allSatisfy(\.damages.isEmpty) else { continue }
      do {
        let earlier = earlierContents[keyspace.name] ?? RepositoryContent(emptyOf: keyspace.kind)
        let content = try await earlier.changed(to: checked.compactMap(\.reader), kind: keyspace.kind)
        contents[keyspace.name] = try await catalog.content(of: keyspace, reusing: content)
      } catch {
        damages.append(try Damage(error, in: nil))
      }
    }
    return try await damages + checkHistories(in: manifest)
  }

  private mutating func checkHistories(in manifest: RepositoryManifest) async throws -> [Damage] {
    histories.beginBackup()
    var damages: [Damage] = []
    for keyspace in manifest.keyspaces {
      guard let objects = keyspace.history?.objects else { continue }
      count(objects)
      damages +=
        isQuick
        ? try await checkSizes(of: objects)
        : try await histories.damages(of: keyspace, over: contents[keyspace.name], in: catalog)
    }
    for position in damages.indices { damages[position].isInTaggedVersions = true }
    return damages
  }

  // MARK: Layers

  private mutating func check(_ layer: RepositoryManifest.Layer) async throws -> CheckedLayer {
    let (catalog, source) = (catalog, catalog.repository.source)
    count(layer.table)
    let table: LayerTable
    do { table = try await LayerReader.table(of: layer, source, catalog.codec) } catch {
      let damage = try Damage(error, in: nil)
      let parts = try await Self.damages(in: layer.table) { _ = try await catalog.object($0) }
      return CheckedLayer(damages: parts.isEmpty ? [damage] : parts)
    }
    count(table.objects)
    if isQuick { return CheckedLayer(damages: try await checkSizes(of: table.objects)) }

    let reader: LayerReader
    let order: StorageOrder
    do {
      let index = try await CodecThreads.map(table.index.all) {
        try IndexPack(await catalog.object($0.object))
      }
      reader = LayerReader(layer, table: table, index: index, source, catalog.codec)
      order = try await CodecThreads.pool.run { try StorageOrder(MergedIndex(readers: [reader])) }
    } catch {
      let damage = try Damage(error, in: nil)
      let objects = try await Self.damages(in: table.objects) { _ = try await catalog.object($0) }
      return CheckedLayer(damages: objects.isEmpty ? [damage] : objects)
    }
    let damages = try await checkValues(of: table, in: order)
    return CheckedLayer(damages: damages, reader: damages.isEmpty ? reader : nil)
  }

  /// Fetches each pack whole, and checks every value that the index places in it.
  private func checkValues(of table: LayerTable, in order: StorageOrder) async throws -> [Damage] {
    let (catalog, meter) = (catalog, meter)
    let batches = Dictionary(grouping: order.batches) {
      $0.run.blocks.first.map { table.values.locate($0).pack }
    }
    var damages: [Damage] = []
    // A batch of empty values has no pack.
    for batch in batches[nil] ?? [] {
      do { _ = try await CodecThreads.pool.run { try order.entries(of: batch, in: [:]) } } catch {
        damages.append(try Damage(error, in: nil))
      }
    }
    let found = try await CodecThreads.map(Array(table.values.all.indices)) { number -> Damage? in
      let pack = table.values.all[number]
      defer { meter.advance(UInt64(pack.object.bytes)) }
      do {
        let stored = try await catalog.object(pack.object)
        for batch in batches[number] ?? [] {
          var blocks: [Int: [UInt8]] = [:]
          for block in batch.run.blocks {
            let place = table.values.locate(block).block
            blocks[block] = try catalog.codec.block(
              place, of: pack, as: .values, stored: stored[pack.blocks[place].range])
          }
          _ = try order.entries(of: batch, in: blocks)
        }
        return nil
      } catch {
        return try Damage(error, in: pack.object)
      }
    }
    return damages + found.compactMap(\.self)
  }

  // MARK: Other objects

  private mutating func check(_ patch: RepositoryManifest.Patch) async throws -> [Damage] {
    count(patch.parts)
    let damages =
      isQuick
      ? try await checkSizes(of: patch.parts)
      : try await Self.damages(in: patch.parts) { [catalog] part in
        let bytes = try await catalog.patchPart(part)
        guard part == patch.parts.first else { return }
        guard let header = try? RootPatchHeader(decoding: bytes[...]), header.from == patch.from,
          header.to.root == patch.to
        else { throw part.damage("is not the patch that the manifest describes") }
      }
    return damages.map { Damage(object: $0.object, detail: $0.detail, isInPatch: true, denial: $0.denial) }
  }

  /// Without a listing, the last byte shows that an object exists and has not been cut short.
  private func checkSizes(of objects: [ObjectReference]) async throws -> [Damage] {
    try await Self.damages(in: objects) { [catalog, sizes] object in
      guard let sizes else {
        _ = try await catalog.repository.source.uncheckedRange(
          max(0, object.bytes - 1)..<object.bytes, of: object)
        return
      }
      guard let size = sizes[object.name] else { throw object.damage("is missing") }
      guard size == object.bytes else { throw object.damage("does not have its \(object.bytes) bytes") }
    }
  }

  private mutating func count(_ objects: [ObjectReference]) { counted.formUnion(objects) }

  static func damages(
    in objects: [ObjectReference], _ check: @escaping @Sendable (ObjectReference) async throws -> Void
  ) async throws -> [Damage] {
    try await CodecThreads.map(objects) { object -> Damage? in
      do { try await check(object) } catch { return try Damage(error, in: object) }
      return nil
    }.compactMap(\.self)
  }
}

extension RepositoryCheck.Damage {
  /// - Throws: `error` unless it concerns one object. An outage or a full local disk says nothing about the repository.
  init(_ error: any Error, in object: ObjectReference?) throws {
    let denial = ObjectStoreError(unavailabilityIn: error)
    guard let symptom = denial?.detail ?? RepositoryError(damageIn: error)?.symptom else { throw error }
    let isNamed = object.map { symptom.contains($0.name) } ?? true
    self.init(
      object: object?.name, detail: isNamed ? symptom : "\(object?.name ?? ""): \(symptom)", denial: denial)
  }
}
