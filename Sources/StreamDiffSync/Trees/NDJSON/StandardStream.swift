import Glibc

/// Standard input and output as files of NDJSON.
public enum StandardStream {
  /// The path that stands for them. (A file of that name is `./-`.)
  public static let name = "-"

  /// Copies all of standard input into a temporary file: it can be read only once.
  static func readInput() throws(FileError) -> OpenFile {
    var writer = SpillWriter(try SpillFile())
    var buffer = [UInt8](repeating: 0, count: 64 << 10)
    while true {
      let count = read(STDIN_FILENO, &buffer, buffer.count)
      if count == 0 { break }
      if count < 0 {
        if errno == EINTR { continue }
        throw .system("read", path: "standard input")
      }
      try writer.append { $0 += buffer[..<count] }
    }
    try writer.flush()
    return writer.spill.file
  }
}
