import Glibc

/// The side of a push, pull or verification that is not the keyspace.
package enum TransferLocation: Sendable {
  /// A directory or a file, as `PathText`. The name "-" has no special meaning here.
  case path(String)
  /// NDJSON on standard input or output.
  case stream
  /// An export that is already open, such as a downloaded snapshot.
  case export(ExportReader)
  /// One version of a backup, with the name for messages.
  case backup(any BackupContent, name: String)
  /// Another database.
  case external(any ExternalSource)

  /// A file's path, or "-" for the standard streams.
  package init(argument: String) { self = argument == StandardStream.name ? .stream : .path(argument) }

  /// The text for messages. For a path or a stream it is also what the readers and writers of files take.
  package var name: String {
    switch self {
    case .path(let path): path == StandardStream.name ? "./-" : path
    case .stream: StandardStream.name
    case .export(let reader): reader.path
    case .backup(_, let name): name
    case .external(let source): source.name
    }
  }

  var isStream: Bool { if case .stream = self { true } else { false } }

  /// Whether this is a path at which something exists.
  var exists: Bool { if case .path(let path) = self { PathText.exists(path) } else { false } }

  /// Whether this is a path that leads to a directory.
  /// - Throws: `ClientFailure` for a path that leads nowhere.
  func isDirectory() throws(ClientFailure) -> Bool {
    guard case .path(let path) = self else { return false }
    guard let status = PathText.status(path) else {
      throw ClientFailure(.failed, "\(path): \(String(cString: strerror(errno)))")
    }
    return status.isDirectory
  }
}

/// What a location led to when a push or a verification opened it. All later reads see that one object, even if a link
/// in the path is switched or a directory is renamed.
enum OpenedSource: Sendable {
  /// A directory, or one file in it.
  case tree(TreeLocation)
  /// NDJSON. It is read from one descriptor into a sorted copy before anything is sent.
  case lines(path: String)
  case export(ExportReader)
  case backup(any BackupContent)
  case external(any ExternalSource)

  /// - Parameter fileName: the path in the keyspace of a single file; by default the file's own name.
  /// - Parameter links: `nil` keeps the links in a directory as links.
  static func open(
    _ location: TransferLocation, as format: SourceFormat, fileName: [UInt8]? = nil,
    copying links: CopiedLinks?
  ) async throws -> OpenedSource {
    switch location {
    case .export(let reader): return .export(reader)
    case .backup(let content, _): return .backup(content)
    case .external(let source): return .external(source)
    case .path, .stream:
      let opened = try await FileThreads.run { () throws in try openFile(location, format, fileName) }
      guard case .tree(let tree) = opened else { return opened }
      return .tree(tree.copying(links))
    }
  }

  private static func openFile(_ location: TransferLocation, _ format: SourceFormat, _ fileName: [UInt8]?)
    throws -> OpenedSource
  {
    let path = location.name
    switch (format, try location.isDirectory()) {
    case (.automatic, false) where !location.isStream && ExportReader.recognizes(path):
      return .export(try ExportReader(path: path))
    case (.automatic, false), (.records, false): return .lines(path: path)
    case (.automatic, true), (.archive, true): return .tree(try TreeLocation(directory: path).pinned())
    case (.file, _):
      return .tree(try TreeLocation(file: path, named: fileName ?? PathText.split(path).name).pinned())
    case (.records, true): throw ClientFailure(.refused, "--key needs NDJSON, but \(path) is a directory")
    case (.archive, false): throw ClientFailure(.refused, "--archive needs a directory, which \(path) is not")
    }
  }

  /// Whether this is a directory to which its path no longer leads.
  var isSuperseded: Bool {
    if case .tree(let tree) = self { tree.file == nil && tree.isSuperseded } else { false }
  }
}
