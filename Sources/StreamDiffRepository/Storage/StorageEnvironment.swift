import Glibc
import StreamDiffCore
import StreamDiffFiles

/// The variables and files that configure a store.
package struct StorageEnvironment: Sendable {
  static let process = StorageEnvironment(
    variable: { name in getenv(name).map { PathText.string(cString: $0) } }, file: readFile,
    accountHome: { UserName.ownHome })

  let variable: @Sendable (String) -> String?
  /// Returns the content of a file, or `nil` if it does not exist.
  let file: @Sendable (String) throws -> [UInt8]?
  /// Returns the home directory that the user database names.
  let accountHome: @Sendable () -> String?
  var warn: @Sendable (String) -> Void = { _ in }

  package init(
    variable: @escaping @Sendable (String) -> String?, file: @escaping @Sendable (String) throws -> [UInt8]?,
    accountHome: @escaping @Sendable () -> String? = { nil }
  ) {
    (self.variable, self.file, self.accountHome) = (variable, file, accountHome)
  }

  /// Services often run without `HOME`.
  var home: String? { variable("HOME").flatMap { $0.hasPrefix("/") ? $0 : nil } ?? accountHome() }

  /// The value of a variable without surrounding white space, such as the CR of a file with Windows line ends. An empty
  /// variable counts as unset.
  subscript(name: String) -> String? {
    variable(name).map { String(decoding: Array($0.utf8)[...].trimmingSpace, as: UTF8.self) }
      .flatMap { $0.isEmpty ? nil : $0 }
  }

  /// Reads sequentially, so that the file may be a pipe or /dev/null.
  private static func readFile(_ path: String) throws -> [UInt8]? {
    func failure(_ reason: String) -> ClientFailure {
      ClientFailure(.refused, "cannot read \(printable(PathText.bytes(path))): \(reason)")
    }
    guard let stream = fopen(PathText.cString(path), "re") else {
      let number = errno
      if number == ENOENT || number == ENOTDIR { return nil }
      throw failure(String(cString: strerror(number)))
    }
    defer { fclose(stream) }
    let limit = StorageLimits.profileFileBytes
    let bytes = [UInt8](unsafeUninitializedCapacity: limit + 1) { buffer, count in
      count = Int(fread(buffer.baseAddress!, 1, limit + 1, stream))
    }
    guard ferror(stream) == 0 else { throw failure(String(cString: strerror(errno))) }
    guard bytes.count <= limit else { throw failure("it is larger than \(limit) bytes") }
    return bytes
  }
}

extension ArraySlice<UInt8> {
  /// The bytes without ASCII white space at either end.
  var trimmingSpace: Self { trimming(while: \.isASCIISpace) }
}

extension UInt8 {
  var isASCIISpace: Bool { self == 0x20 || (0x09...0x0d).contains(self) }
}
