package import StreamDiffCore

extension FileInfo {
  /// Describes the entry at `path`.
  /// - Parameter encoded: the bytes from which `record` was decoded.
  package init(path: [UInt8], _ record: DirectoryRecord, encoded: [UInt8]) {
    self.init(path: path, kind: record.kind)
    mode = record.mode
    size = record.size
    digest = SHA256.digest(encoded)
    if case .link(let target) = record.content { self.target = target }
    guard let attributes = record.attributes else { return }
    var archive = Archive()
    archive.seconds = attributes.seconds
    archive.nanoseconds = attributes.nanoseconds
    archive.owner = attributes.owner
    archive.group = attributes.group
    archive.device = attributes.special?.device ?? 0
    archive.hardLink = attributes.firstName ?? []
    self.archive = archive
  }

  /// The keyspace's form of a path that a client names: without a leading "/" or "./", and empty for the top directory.
  /// - Throws: if no keyspace can hold the path.
  package static func path(requested: [UInt8]) throws(FileError) -> [UInt8] {
    var rest = requested[...]
    while rest.starts(with: "/".utf8) || rest.starts(with: "./".utf8) || rest.elementsEqual(".".utf8) {
      rest.removeFirst()
    }
    let path = Array(rest)
    if !path.isEmpty { try DirectoryKey.check(path) }
    return path
  }
}

extension DirectoryRecord {
  fileprivate var kind: FileInfo.Kind {
    switch (content, attributes?.special?.kind) {
    case (.directory, _): .directory
    case (.link, _): .link
    case (.file, nil): .regular
    case (.file, .pipe): .pipe
    case (.file, .socket): .socket
    case (.file, .characterDevice): .characterDevice
    case (.file, .blockDevice): .blockDevice
    }
  }
}
