import StreamDiffCore
import StreamDiffDeploy

extension EntryPoints {
  static let deployFile = EntryPoint(
    "deploy-file", shape: .lines,
    dictionary: ["shared = ", "disposable = ", "exec = ", "batch = ", "bake = ", "../", "\"", " #"].map {
      Array($0.utf8)
    },
    seeds: {
      ["# shop\nshared = var/a.db\r\ndisposable = *.tmp\nexec = \"$A\" \"$B\"\nbatch = 25%\nbake = 30s\n"].map
      {
        Array($0.utf8)
      }
    }
  ) { input, seen in
    let file: DeployFile
    do throws(ConfigurationText.Problem) { file = try DeployFile(parsing: input) } catch {
      try require(error.detail.utf8.allSatisfy { $0 >= 0x20 }, "the message has a control character")
      return seen.note(String(error.detail.suffix(16)))
    }
    seen.note("accepted")
    try require(
      (try? LocalPaths(excluded: [], disposable: [], shared: [], file: file)) != nil,
      "a machine refuses a file that a publisher accepts")
  }
}
