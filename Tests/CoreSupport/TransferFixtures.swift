import StreamDiffCore

func numberedRoot(_ number: Int) -> Digest { SHA256.digest(Array("root \(number)".utf8)) }

func pathBytes(_ name: String) -> ArraySlice<UInt8> { Array(name.utf8)[...] }

extension ChangePlan {
  /// A plan for a directory of ten files with ten records each.
  init(removing removed: [String], renamed: [String] = [], towards target: Int = 1) {
    self.init(isDirectory: true)
    self.target = Target(numberedRoot(target))
    heldFiles = 10
    heldRecords = 100
    for name in removed + renamed {
      remove(pathBytes(name))
      if !name.hasSuffix("/") { remove(parts: 9, of: pathBytes(name)) }
    }
    for name in renamed { excuse(pathBytes(name)) }
  }
}
