import StreamDiffCore

/// Gives `VersionPatchScope` the sizes by which it decides. Calls block.
extension VersionPatchScope {
  func choose(among changes: ChangeList, renames: [Renames.Link], excluding exclusions: Exclusions) throws
    -> Choice?
  {
    let (base, source) = (changes.base, changes.target)
    guard kind == .directory else {
      let encoder = try RootPatchEncoder(changes, kind: kind)
      return try chooseWhole(putBytes: encoder.header.putBytes) { try encoder.estimate().output }
    }
    guard let footprint = try PatchFootprint(from: base, to: source) else { return nil }
    var putBytes: [[UInt8]: Int] = [:]
    try changes.forEach { key, _, record in
      if let record {
        putBytes[Array(DirectoryKey.path(of: key)), default: 0] += key.count + record.valueBytes
      }
    }
    let oldNames = Dictionary(renames.map { ($0.local, $0.remote) }) { first, _ in first }
    var choice = try choose(
      in: footprint, putBytes: putBytes, renames: oldNames, excluding: { exclusions.contains($0) }
    ) {
      try RootPatchEncoder(changes, kind: .directory, omitting: $0).estimate().output
    }
    let content = RootPatchContent(source: base)
    let described = try choice?.restored.map { entry in
      guard let record = try content.value(of: DirectoryKey.record(entry.path)) else { return entry }
      let (fingerprint, size) = PatchFootprint.describe(record.span.bytes, at: entry.path)
      return PatchFootprint.Entry(path: entry.path, before: fingerprint, oldBytes: size)
    }
    choice?.restored = described ?? []
    return choice
  }
}
