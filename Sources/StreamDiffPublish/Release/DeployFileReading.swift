import Glibc
import StreamDiffCore

extension DeployFile {
  static let path: [UInt8] = Array(name.utf8)

  /// The refusal of a version that lacks the file, unlike the one that it would replace.
  static func loss(since former: VersionLog.Version) -> ClientFailure {
    ClientFailure(
      .refused,
      "\(former.name) has a \(name), and the new version lacks it, as a CI artifact without hidden files would: "
        + "restore the file, or publish an empty one to remove its settings")
  }
}

extension ReleaseSource {
  /// The files at the top of a version that instruct its machines. No pattern excludes them.
  static let instructionFiles: [String] = [ExcludeFile.holdsFile, DeployFile.name]

  /// - Returns: `nil` if the source has no deploy file.
  /// - Throws: `.refused` if machines would refuse one of the `instructionFiles`.
  package func deployFile() throws(ClientFailure) -> DeployFile? {
    guard backup == nil else { return nil }
    _ = try read(ExcludeFile.holdsFile, limit: HoldLifts.maximumBytes, HoldLifts.init(parsing:))
    return try read(DeployFile.name, limit: DeployFile.maximumBytes, DeployFile.init(parsing:))
  }

  private func read<File>(_ name: String, limit: Int, _ parse: ([UInt8]) throws -> File) throws(ClientFailure)
    -> File?
  {
    let file = path + (path.hasSuffix("/") ? "" : "/") + name
    let shown = printable(PathText.bytes(file))
    var status = stat()
    guard lstat(PathText.cString(file), &status) == 0 else { return nil }
    guard PathText.isFile(file), copiesLinks || status.st_mode & S_IFMT == S_IFREG else {
      throw ClientFailure(.refused, "\(shown) must be a regular file: replace it by one")
    }
    let bytes = try PatternFile.bytes(at: file, named: shown, limit: limit)
    do { return try parse(bytes) } catch { throw ClientFailure(.refused, "\(shown), \(error)") }
  }
}

extension RetainedVersions {
  /// - Returns: `nil` for anything but a file of at most `limit` bytes.
  func content(of path: [UInt8], _ record: DirectoryRecord, in version: VersionLog.Version, limit: Int)
    async throws -> [UInt8]?
  {
    guard case .file(0, let size, let pieces) = record.content, size <= limit else { return nil }
    let keys = pieces.map { DirectoryKey.piece(path, $0.digest) }
    return Array(try await values(of: keys, in: version).joined())
  }

  /// - Returns: `nil` if the version has none.
  func deployFile(of version: VersionLog.Version) async throws -> DeployFile? {
    let path = DeployFile.path
    guard let record = try await records(of: [path], in: version)[path] else { return nil }
    let shown = "\(DeployFile.name) of \(version.name)"
    guard let bytes = try await content(of: path, record, in: version, limit: DeployFile.maximumBytes) else {
      throw ClientFailure(.refused, "\(shown) is too large, or is not a regular file")
    }
    do { return try DeployFile(parsing: bytes) } catch { throw ClientFailure(.refused, "\(shown), \(error)") }
  }
}
