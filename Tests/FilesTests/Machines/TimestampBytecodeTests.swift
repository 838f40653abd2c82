import StreamDiffCore
import Testing
import StreamDiffFiles

@Suite struct TimestampBytecodeTests {
  @Test(
    "Python's cache consists of the .pyc files directly in __pycache__",
    arguments: [
      ("__pycache__/a.cpython-311.pyc", true), ("lib/__pycache__/a.opt-1.pyc", true), ("a.pyc", false),
      ("lib/a.pyc", false), ("my__pycache__/a.pyc", false), ("__pycache__/old/a.pyc", false),
      ("__pycache__/a.pyc.1234", false), ("__pycache__/a.pyc/", false), ("", false),
    ])
  func paths(path: String, isCacheFile: Bool) {
    #expect(TimestampBytecode.isCacheFile(Array(path.utf8)) == isCacheFile)
  }

  @Test("PEP 552: only a whole header without flags holds a timestamp")
  func headers() {
    let header: [UInt8] = [0xa7, 0x0d, 0x0d, 0x0a, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8]
    #expect(TimestampBytecode.matches(header: header))
    for count in header.indices { #expect(!TimestampBytecode.matches(header: Array(header[..<count]))) }
    for index in 2..<8 {
      var changed = header
      changed[index] ^= 1
      #expect(!TimestampBytecode.matches(header: changed))
    }
  }

  @Test("a large tree is sampled throughout, with its newest file")
  func sample() {
    let few = Array(0..<TimestampBytecode.maximumReads)
    #expect(TimestampBytecode.sample(of: few) { _ in 0 } == few)
    let chosen = TimestampBytecode.sample(of: Array(0..<50_000)) { $0 == 777 ? 1 : 0 }
    #expect(chosen.count == TimestampBytecode.maximumReads)
    #expect(chosen.contains(777))
    #expect(Set(chosen.map { $0 / 100 }).count == 500)
  }
}
