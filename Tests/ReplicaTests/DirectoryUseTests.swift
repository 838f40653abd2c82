import StreamDiffReplica
import Testing

@Suite("What a data directory has been used for")
struct DirectoryUseTests {
  @Test(
    "only a directory with its lock file, and without an identity, is reserved for a first start",
    arguments: [
      ("", .missing), ("tunables.conf", .missing), ("format mode snapshots", .missing),
      ("LOCK", .reserved), ("LOCK format.new", .reserved), ("LOCK format mode layout.new", .reserved),
      ("LOCK format mode identity", .waiting), ("LOCK format mode identity members", .waiting),
      ("LOCK format wal", .used), ("format state-1", .used), ("LOCK restore-incomplete", .used),
      ("photos", .used),
    ] as [(String, DataDirectory.Use)])
  func use(names: String, expected: DataDirectory.Use) {
    #expect(DataDirectory.use(ofDirectoryWith: names.split(separator: " ").map(String.init)) == expected)
  }
}
