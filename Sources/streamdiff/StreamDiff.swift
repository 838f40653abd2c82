import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

@main
enum Program {
  static func main() async {
    // A parent may have ignored this signal, and the kernel would then discard the exit status of every command.
    signal(SIGCHLD, SIG_DFL)
    // A server handles its signals itself, and keeps its process id across upgrades.
    let isServer = CommandLine.arguments.dropFirst().first == "serve"
    if getpid() == 1, !isServer { InitProcess.continueInChild() }
    do { try SharedPools.configure(isServer: isServer) } catch {
      Output.complain(error.detail)
      exit(Exit.failed.rawValue)
    }
    Allocator.configure()
    var failure: (any Error)?
    do {
      try TokenInput.protect(arguments: Array(CommandLine.arguments.dropFirst()))
      try RepositoryKeyOptions.checkSecrets(in: CommandLine.arguments)
      RepositoryKeyOptions.warnOfRepeatedTrust(in: CommandLine.arguments)
      try await StreamDiff.runTraced()
    } catch { failure = error }
    await ShellCommand.finishTerminations()
    await Tracing.flush()
    if let help = failure.flatMap(StreamDiff.shortHelp) { return Output.print(help) }
    if let script = failure.flatMap(BashCompletion.script) { return Output.print(script) }
    skipStaticDestructors()
    StreamDiff.exit(withError: failure)
  }

  /// Another thread may still be closing a RocksDB, which aborts if `exit` has destroyed the library's globals. The
  /// handler that is registered last runs first.
  private static func skipStaticDestructors() {
    on_exit(
      { status, _ in
        fflush(nil)
        _exit(status)
      }, nil)
  }
}

/// Every command states its `commandName`. Otherwise ArgumentParser derives it with `String(describing:)` at each start,
/// which searches all conformances in the program three times for each command.
struct StreamDiff: AsyncParsableCommand {
  #if EDIT_BUILD
    /// tools/package and tools/bench recognize the program of `tools/build --edit` by this suffix.
    private static let release: String = "\(ReleaseNumber.current)-edit"
  #else
    private static let release: String = ReleaseNumber.current.description
  #endif
  /// tools/package adds the commit when it links, so that a new commit recompiles nothing.
  static let version =
    dlsym(nil, "streamdiff_commit").map {
      "\(release) (\(String(cString: $0.assumingMemoryBound(to: CChar.self))))"
    } ?? release

  static let configuration = CommandConfiguration(
    commandName: "streamdiff",
    abstract: "Ships versions of a directory or a model to many machines, and keeps keys replicated.",
    discussion: """
      Publish a directory, run it on each machine, and go back if you must:
        streamdiff publish ./public site
        sudo streamdiff deploy site /srv/site --service
        streamdiff rollback site

      Set up once:
        sudo streamdiff init deploy.example.com   on the server; prints your token
        streamdiff login                          on your computer; saves it
        sudo streamdiff invite site               on the server; a token for machines

      Or try it on one machine, without tokens:
        streamdiff serve --data-dir ./data

      Given a NAME such as site, a command finds your token by itself:
        streamdiff status site
        streamdiff version diff site v1 v2
        streamdiff verify ./public site
        streamdiff ls --in site

      Without a NAME, commands take --keyspace, and --login or --server.

      \(Exit.table)
      """,
    version: version,
    groupedSubcommands: [
      CommandGroup(
        name: "Shipping",
        subcommands: [Publish.self, Deploy.self, Promote.self, RollbackCommand.self, Status.self]),
      CommandGroup(name: "Setup", subcommands: [InitCommand.self, Login.self, Invite.self]),
      CommandGroup(
        name: "Transfer and version",
        subcommands: [Push.self, Pull.self, Verify.self, Versions.self, Rollout.self]),
      CommandGroup(
        name: "Key and file",
        subcommands: [ListFiles.self, Get.self, Put.self, Expire.self, Delete.self, Scan.self, Watch.self]),
      CommandGroup(
        name: "Server",
        subcommands: [Serve.self, Health.self, Member.self, TransferLeader.self, Certs.self]),
      CommandGroup(
        name: "Backup and migration",
        subcommands: [Repo.self, Snapshot.self, RestoreCommand.self, MirrorCommand.self, Migrate.self]),
      CommandGroup(name: "Maintenance", subcommands: [Drop.self, Compact.self, Tune.self, Check.self]),
    ])
}
