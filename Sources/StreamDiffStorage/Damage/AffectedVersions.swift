import StreamDiffCore

extension StateStore {
  /// Remembers a damaged file, and finds the versions that its damage affects. Blocks.
  package func namingVersions(of file: DamagedFile) -> DamagedFile {
    damagedFiles.add(file)
    guard let view = try? view() else { return file }
    var entry = damagedFiles[file] ?? DamagedFiles.Entry(name: DamagedFiles.Name(file), keys: [file.key])
    findVersions(of: &entry, in: view, retained: view.labels(of: file.keyspace))
    return DamagedFile(keyspace: file.keyspace, key: file.key, versions: entry.affected)
  }

  /// Does the same for the file that an error names. Other errors stay as they are. Blocks.
  package func namingVersions(in error: any Error) -> any Error {
    guard var damage = error as? StorageError, let file = damage.file, file.versions.isEmpty else {
      return error
    }
    damage.file = namingVersions(of: file)
    return damage
  }

  /// Brings the affected versions of all damaged files up to date. Blocks.
  func findAffectedVersions(in view: StateView) {
    for (keyspace, entries) in Dictionary(grouping: damagedFiles.all, by: \.name.keyspace) {
      let retained = view.labels(of: keyspace)
      for var entry in entries { findVersions(of: &entry, in: view, retained: retained) }
    }
  }

  private func findVersions(of entry: inout DamagedFiles.Entry, in view: StateView, retained: [VersionLabel])
  {
    guard entry.retained != retained, let versioned = try? view.versioned(entry.name.keyspace) else { return }
    let numbers = Set(entry.keys.flatMap(versioned.versions(unableToRead:)))
    (entry.affected, entry.retained) = (retained.filter { numbers.contains($0.number) }, retained)
    damagedFiles.update(entry)
  }
}

extension StateView {
  fileprivate func labels(of keyspace: KeyspaceName) -> [VersionLabel] {
    ((try? versions(of: keyspace)) ?? []).map { VersionLabel(number: $0.number, tags: Array($0.tags)) }
  }
}

extension VersionReader {
  /// Goes back from the stored entry through the layers. Each one that has the key decides for the versions up to it.
  fileprivate func versions(unableToRead key: [UInt8]) -> [VersionNumber] {
    var fails = false
    do { _ = try stored.get(key, in: keyspace) } catch { fails = true }
    return state.allLayers.reversed().filter { number in
      let layer = layers([number])
      do throws(StorageError) {
        if let record = try layer.record(of: key) {
          _ = try layer.value(of: record)
          fails = false
        }
      } catch {
        fails = true
      }
      return fails
    }
  }
}
