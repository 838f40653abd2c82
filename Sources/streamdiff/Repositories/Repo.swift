import ArgumentParser

struct Repo: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "repo",
    abstract: "Keep backups or published versions in S3 or a directory.",
    discussion: """
      Examples:
        streamdiff repo keygen sign.key
        streamdiff repo init s3://backups/prod --sign-key sign.key
        streamdiff repo backup s3://backups/prod --all --sign-key sign.key
        streamdiff repo log s3://backups/prod --trust sign.key.pub

      A repository is a series of versions, each of which stores only what changed. `repo backup` adds the keyspaces of a \
      group, and `push --repo` a directory. `pull --repo` reads it without a server, also through a web server or a CDN. S3 \
      takes the usual AWS_* variables and profiles, also with a credential_process or a web identity.

      \(Exit.table)
      """,
    subcommands: [
      Keygen.self, Init.self, Backup.self, Restore.self, Log.self, Tag.self, Untag.self, Verify.self,
      Prune.self, Rebuild.self, Rekey.self,
    ])

  /// - Parameter examples: command lines without `streamdiff repo`.
  static func command(_ name: String, _ abstract: String, _ details: String, examples: String...)
    -> CommandConfiguration
  {
    let lines = examples.map { "  streamdiff repo \($0)\n" }.joined()
    return CommandConfiguration(
      commandName: name, abstract: abstract,
      discussion: "\(examples.count == 1 ? "Example" : "Examples"):\n\(lines)\n\(details)\n\n\(Exit.table)")
  }
}

/// A subcommand of `repo`. What `execute` throws is printed, and determines the exit code.
protocol RepoSubcommand: AsyncParsableCommand {
  func execute() async throws
}

extension RepoSubcommand {
  func run() async throws {
    do { try await execute() } catch { throw Exit.because(of: error) }
  }
}
