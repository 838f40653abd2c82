import Glibc
import StreamDiffCore
import Synchronization

package struct Mount: Hashable, Sendable {
  /// The mount's number and its device, which stay the same when a directory above it is renamed.
  package let id: [UInt8]
  /// Absolute, and ends in "/".
  package let point: [UInt8]

  package init(id: [UInt8], point: [UInt8]) {
    self.id = id
    self.point = DirectoryKey.isDirectory(point) ? point : point + [UInt8(ascii: "/")]
  }

  /// Parses a line of proc_pid_mountinfo(5): number, parent, device, root, mount point and more, with `\ooo` escapes.
  package init?(line: ArraySlice<UInt8>) {
    let fields = line.split(separator: UInt8(ascii: " "), maxSplits: 5)
    guard fields.count > 4 else { return nil }
    var point: [UInt8] = []
    var rest = fields[4]
    while let byte = rest.popFirst() {
      if byte == UInt8(ascii: "\\"),
        let code = UInt8(String(decoding: rest.prefix(3), as: UTF8.self), radix: 8)
      {
        point.append(code)
        rest = rest.dropFirst(3)
      } else {
        point.append(byte)
      }
    }
    self.init(id: Array(fields[0]) + [UInt8(ascii: " ")] + fields[2], point: point)
  }
}

/// The mounts of this process. It is empty without `/proc`.
package final class MountTable: Sendable {
  private let file: OpenFile? = OpenFile.opening("/proc/self/mountinfo", O_RDONLY)
  private let cached = Mutex<[Mount]?>(nil)

  package init() {}

  /// The mounts above, at and below a directory, except for excluded ones.
  /// - Parameter root: absolute, without links, and ends in "/".
  package func mounts(around root: [UInt8], excluding exclusions: Exclusions) throws(FileError) -> [Mount] {
    try all().filter {
      root.starts(with: $0.point)
        || $0.point.starts(with: root) && !exclusions.contains($0.point[root.count...])
    }
  }

  private func all() throws(FileError) -> [Mount] {
    guard let file else { return [] }
    return try cached.withLock { cached throws(FileError) in
      var request = pollfd(fd: file.descriptor, events: Int16(POLLPRI), revents: 0)
      if poll(&request, 1, 0) != 0 { cached = nil }
      if let cached { return cached }
      var text: [UInt8] = []
      let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 64 << 10, alignment: 1)
      defer { buffer.deallocate() }
      while case let count = try file.read(into: buffer, at: UInt64(text.count), path: "/proc/self/mountinfo"),
        count > 0
      {
        text += buffer[..<count]
      }
      let mounts = text.split(separator: UInt8(ascii: "\n")).compactMap(Mount.init(line:))
      cached = mounts
      return mounts
    }
  }
}
