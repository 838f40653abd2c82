import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Publish: ReleaseCommand {
  static let configuration = CommandConfiguration(
    commandName: "publish",
    abstract: "Publish a new version, and wait until the machines run it.",
    discussion: """
      Examples:
        streamdiff publish ./public site
        streamdiff publish ./public site:staging --message 'New prices'
        streamdiff publish ./public site --via canary
        streamdiff publish ./build shop --batch 1 --bake 30s

      The version is SOURCE without .git and what SOURCE/.streamdiffignore names. The exit code is 1 if a connected machine \
      fails, falls silent or times out. The channel then keeps the version, and `streamdiff rollback` moves it back. With --batch or --bake, the channel moves \
      last, and a failure takes the machines back. The server goes on if you end the command.

      In SOURCE/.streamdiffdeploy, `batch` and `bake` are the defaults of these flags, and --batch all ignores both. With \
      `migrate`, one machine switches at a time, and the first failure ends the release, whatever the flags say. If that \
      file is invalid, or only the channel's version has it, the exit code is 5; an empty file removes its settings. \
      Twice its `exec-timeout` is the default of --timeout, if that is longer.

      A SOURCE that holds a token, this command's key or the key of its CA is refused with exit code 5, and so is one that \
      would delete more than half of the files. So are these dangers, unless --allow names them:
        secrets         a new .env, private key or similar file
        kept-back       a file whose ignore file or --exclude is gone
        ignored         a new file that an ignore file elsewhere names
        withdrawn       content that was rolled back from the channel
        empty           all files have become empty
        no-index        index.html is gone, empty or a dead link
        unreadable      others can no longer read most files
        writable        everybody may write most files
        not-executable  a program has lost its execute bit
        shrunk          the main file has lost nearly all its bytes
        lfs-pointers    a Git LFS pointer in place of content
        links           a new link that leads nowhere on the machines
        databases       a SQLite database with changes in its log
        open-files      a file that is open for writing
        old-machines    commands that a machine of 0.10.0 would ignore

      The line !PATH in .streamdiffignore accepts one secret, or one file that was kept back.

      --via promotes only if every canary runs the version, there is at least one, and the channel has not moved meanwhile. If the channel is rolled back during the upload, it stays there, and the exit code \
      is 5. `streamdiff push --help-hidden` describes patterns and patches.

      With --repo, the first version creates the repository. Its machines send no reports, so the command does not wait for \
      them, and refuses --via, --batch, --bake and --expect. It ignores `batch` and `bake` in the file.

      \(Exit.table)
      """)

  @Argument(help: "A directory, or one file.", completion: .file()) var source: String
  @Argument(help: ChannelReference.help, transform: ChannelReference.parse) var target: ChannelReference
  @Option(name: .shortAndLong, help: ArgumentHelp("Describe the version.", valueName: "text")) var message:
    String?
  @Option(
    help: ArgumentHelp("Try the version on this channel first.", valueName: "channel"),
    transform: VersionTag.parse) var via: VersionTag?
  @OptionGroup var batches: BatchOptions
  @Option(help: BatchOptions.bakeHelp) var bake: TimeSpan?
  @OptionGroup var waiting: WaitOptions
  @OptionGroup var exclusions: ExcludeOptions
  @Flag(help: "Only list what would change.") var dryRun = false
  @Flag(help: "Allow the loss of more than half of the files.") var deleteAnyway = false
  @OptionGroup var allowed: AllowOptions
  @Flag(help: "Send what symbolic links lead to.") var copyLinks = false
  @Flag(help: "Keep the copy of SOURCE for the next patch, however large it is.") var keepBase = false
  @Flag(help: "Keep no copy of SOURCE for the next patch, and remove those of all channels.") var noKeepBase:
    Bool =
      false
  @Option(
    help: ArgumentHelp("A copy of the previous version, for a patch.", valueName: "old"), completion: .file())
  var base: String?
  @Flag(help: "Read every file, even if the scan cache shows it unchanged.") var checksum = false
  @Flag(help: "Include times, owners, extended attributes, hard links and special files.") var archive = false
  @Option(
    help: ArgumentHelp(
      "Write every decision of the controller and its inputs, as NDJSON.", valueName: "file"),
    completion: .file())
  var trace: String?
  @OptionGroup(title: "Repository") var repository: ChannelWriterOptions
  @OptionGroup(title: "Connection") var server: ServerOptions
  @OptionGroup(title: "Adaptation") var tunables: TunableOptions

  func validate() throws {
    guard case .path? = LocationArgument(argument: source).local else {
      throw ValidationError("give a directory or a file; `streamdiff push` reads streams and databases")
    }
    if keepBase, noKeepBase { throw ValidationError("choose either --keep-base or --no-keep-base") }
    if let trace, PathIdentity.isWithin(trace, source) {
      throw ValidationError("--trace \(trace) is inside \(source): choose another path")
    }
    _ = try tunables.settings()
    _ = try allowed.dangers(among: Danger.ofRelease)
    guard let via else { return }
    guard via != target.channel else {
      throw ValidationError("--via needs another channel than \(target.channel), such as canary")
    }
    guard !waiting.noWait else {
      throw ValidationError("--via must wait for the canaries: leave out --no-wait")
    }
  }

  func run() async throws {
    let lists = try exclusions.lists()
    var files = ReleaseSource(source, exclude: try exclusions.patterns(with: lists))
    files.lists = lists
    files.copiesLinks = copyLinks
    // The release refuses an invalid file.
    var options = try waiting.options(
      message: message, deletesAnyway: deleteAnyway, batches: batches, bake: bake,
      file: try? files.deployFile())
    options.allowed = try allowed.dangers(among: Danger.ofRelease)
    files.isArchive = archive
    files.base = base
    if keepBase { files.baseKeeping = .always }
    if noKeepBase { files.baseKeeping = .never }
    files.isDryRun = dryRun
    files.cache.readsEverything = checksum
    do { _ = try files.pushOptions(options) } catch { throw ValidationError(error.detail) }
    files.settings = try tunables.settings()
    files.typedSettings = tunables.typed
    if base != nil, tunables.given.contains(Setting(name: Tunable.delta.rawValue, value: "never")) {
      Output.complain("--base has no effect with --delta never")
    }
    try await TraceFile.writing(to: trace) { [options] trace in
      files.trace = trace
      try await release(.publish(via: via), of: files, options, tunables: tunables)
    }
  }
}
