import StreamDiffCore

/// Recognizes Python bytecode that is valid only while its source file keeps its modification time.
///
/// A `.pyc` file starts with 16 bytes (PEP 552): a magic number that ends in CR LF, 32 bits of flags, and either the
/// source's time and size or its hash. The flags are zero in the first case.
package enum TimestampBytecode {
  package static let headerBytes = 16
  /// A scan reads the headers of at most this many files, so that valid bytecode does not defeat the scan cache.
  package static let maximumReads = 1000

  private static let suffix = Array(".pyc".utf8)
  private static let directory = Array("__pycache__".utf8)

  /// Whether a relative path names a `.pyc` file directly in a `__pycache__` directory.
  package static func isCacheFile(_ path: [UInt8]) -> Bool {
    guard path.suffix(suffix.count) == suffix[...] else { return false }
    return path.split(separator: UInt8(ascii: "/")).dropLast().last == directory[...]
  }

  /// - Parameter header: the start of a file. Python ignores a file with a short or malformed header.
  package static func matches(header: [UInt8]) -> Bool {
    header.count >= headerBytes && header[2..<8] == [0x0d, 0x0a, 0, 0, 0, 0]
  }

  /// Chooses the files to read: all, or an even sample and the newest, which an import after the build may have written.
  package static func sample<File>(of files: [File], modified: (File) -> UInt64) -> [File] {
    guard files.count > maximumReads, let newest = files.max(by: { modified($0) < modified($1) }) else {
      return files
    }
    let count = maximumReads - 1
    return [newest] + (0..<count).map { files[$0 * files.count / count] }
  }

  /// Without `-f`, compileall keeps the files whose timestamps are valid.
  package static func warning(example path: [UInt8]) -> String {
    "warning: Python bytecode such as \(printable(path)) depends on file times, which a pull does not keep, so "
      + "each machine compiles it again: build it with `python3 -m compileall --invalidation-mode checked-hash -f`, "
      + "or add --exclude __pycache__"
  }
}
