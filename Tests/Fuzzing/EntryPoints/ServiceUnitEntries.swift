import StreamDiffCore
import StreamDiffDeploy

extension EntryPoints {
  static let serviceUnit = EntryPoint(
    "service-unit", shape: .lines,
    dictionary: [
      "ExecStart=", "\\\n", "\\x0a", "\\u0301", "\\377", "$$", "${A}", "%%", "\"", "'", " ; ", " -- ",
      " --exec=",
      " --insecure ", "\r", "#",
    ].map { Array($0.utf8) },
    seeds: {
      [
        #"/bin/sd deploy --exec "a \"$$B\" 5%% \\\x0a" --check=--server --token-file /t -- site /srv/site"#,
        "\nExecStart = sd deploy --delete-anyway site:canary \\\n# why\n  '/srv/a b' --exclude '*.log'\nNice=1",
      ].map { Array("[Service]\nExecStart=\($0)\n".utf8) }
    }
  ) { input, seen in
    let former = UnitFile(input)
    let command = try ServiceCommand(of: former)
    seen.note(count: command.flags.count)
    let arguments =
      ["deploy"] + command.flags.flatMap(\.words) + ["--", "\(command.target)", command.destination]
    let written = SystemdUnit.deployment(
      DeploymentService(destination: "/srv/site"), user: "web", program: command.program, arguments: arguments
    )
    let change = try? ServiceChange(from: former, to: UnitFile(Array(written.utf8)))
    try require(change?.command == command, "the command does not read back")
    for line in change?.lines ?? [] {
      try require(printable(line.utf8) == line, "a line has a control character")
    }
  }
}
