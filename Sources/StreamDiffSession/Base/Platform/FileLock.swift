package import Glibc

/// A lock on a file or directory, as the kernel lists it.
package struct FileLock {
  let major: UInt64
  let minor: UInt64
  package let process: pid_t?

  /// A process that has locked a file or directory; `nil` if there is none, or it is in another PID namespace. Blocks.
  package static func holder(of path: String) -> pid_t? {
    guard let status = PathText.status(path), let lock = all()[status.st_ino],
      lock.mayBe(on: status.st_dev), let process = lock.process, process > 0
    else { return nil }
    return process
  }

  /// On btrfs and overlayfs, which have the major number 0, a file reports another device than its locks.
  package func mayBe(on device: dev_t) -> Bool {
    let own: (major: UInt64, minor: UInt64) = (
      UInt64(device >> 8 & 0xfff), UInt64(device & 0xff | device >> 12 & 0xfff00)
    )
    return own.major == 0 || own == (major, minor)
  }

  /// By inode. A line reads `1: POSIX ADVISORY READ 4711 fe:01:1234 0 EOF`.
  package static func all() -> [ino_t: FileLock] {
    guard let file = fopen("/proc/locks", "re") else { return [:] }
    defer { fclose(file) }
    var (locks, line): ([ino_t: FileLock], [CChar]) = ([:], Array(repeating: 0, count: 256))
    while fgets(&line, Int32(line.count), file) != nil {
      let words = PathText.string(cString: line).split(separator: " ")
      guard let position = words.firstIndex(where: { $0.count { $0 == ":" } == 2 }), position > 0 else {
        continue
      }
      let parts = words[position].split(separator: ":")
      guard parts.count == 3, let major = UInt64(parts[0], radix: 16),
        let minor = UInt64(parts[1], radix: 16),
        let inode = ino_t(parts[2]), locks[inode]?.process != getpid()
      else { continue }
      locks[inode] = FileLock(major: major, minor: minor, process: pid_t(words[position - 1]))
    }
    return locks
  }
}
