import Glibc
import StreamDiffTransport

/// Reads what `/proc` says about processes.
package enum ProcFileSystem {
  /// Fields of `/proc/PID/stat`, numbered as in proc(5).
  package enum Field: Int {
    case state = 3, threads = 20, startTicks = 22, virtualBytes = 23, residentPages = 24
  }

  /// False if `/proc` is not mounted, or belongs to another PID namespace.
  static var showsOwnNamespace: Bool {
    var target = [CChar](repeating: 0, count: 16)
    return readlink("/proc/self", &target, target.count - 1) > 0 && atoi(target) == getpid()
  }

  /// The entries of a directory whose names are numbers, such as processes or descriptors.
  /// - Returns: `nil` if the directory cannot be opened.
  package static func numbers(in path: String) -> [CInt]? {
    guard let directory = opendir(path) else { return nil }
    defer { closedir(directory) }
    var numbers: [CInt] = []
    while let entry = readdir(directory) {
      let name = withUnsafeBytes(of: &entry.pointee.d_name) {
        String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
      }
      if let number = CInt(name) { numbers.append(number) }
    }
    return numbers
  }

  /// - Parameter file: a path below `/proc`.
  /// - Returns: nothing if the file cannot be read.
  package static func contents(of file: String) -> [UInt8] {
    let descriptor = open("/proc/\(file)", O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return [] }
    defer { close(descriptor) }
    return readToEnd(descriptor, limit: 64 << 10) ?? []
  }

  /// Reads a file whose lines have a name and a number, such as `vmstat` or `self/io`.
  package static func counters(in file: String) -> [String: UInt64] {
    var counters: [String: UInt64] = [:]
    for line in String(decoding: contents(of: file), as: UTF8.self).split(separator: "\n") {
      let words = line.split { $0 == " " || $0 == ":" }
      if words.count == 2 { counters[String(words[0])] = UInt64(words[1]) }
    }
    return counters
  }

  /// - Parameter process: an id, or "self".
  /// - Returns: nothing if the file cannot be read.
  package static func statistics(of process: String) -> [Field: String] {
    let line: [UInt8] = contents(of: "\(process)/stat")
    // Field 2 is the command in parentheses, and can itself contain spaces and parentheses.
    guard let command = line.lastIndex(of: UInt8(ascii: ")")) else { return [:] }
    var statistics: [Field: String] = [:]
    for (number, text) in zip(3..., line[(command + 1)...].split(separator: UInt8(ascii: " "))) {
      if let field = Field(rawValue: number) { statistics[field] = String(decoding: text, as: UTF8.self) }
    }
    return statistics
  }
}
