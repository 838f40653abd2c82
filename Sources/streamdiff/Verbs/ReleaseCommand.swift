import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// The options with which `publish`, `promote` and `rollback` wait for the machines.
struct WaitOptions: ParsableArguments {
  @Flag(help: "Do not wait for the machines.") var noWait: Bool = false
  @Option(
    help: ArgumentHelp(
      "How long to wait for a channel's machines, or for each batch. (default: 10m)", valueName: "time"))
  var timeout: TimeSpan?
  @Option(help: ArgumentHelp("Fail if fewer machines run the version.", valueName: "count")) var expect: Int?

  func validate() throws {
    if noWait, expect != nil {
      throw ValidationError("--expect must wait for the machines: leave out --no-wait")
    }
    if let expect, expect < 0 { throw ValidationError("--expect takes a number of machines") }
  }

  /// - Parameter file: that of the source, whose batches also give a meaning to the other flags.
  func options(
    message: String?, deletesAnyway: Bool = false, batches: BatchOptions, bake: TimeSpan? = nil,
    file: @autoclosure () -> DeployFile? = nil
  )
    throws(ValidationError) -> ReleaseOptions
  {
    var options = ReleaseOptions(message: message, waits: !noWait)
    options.timeout = timeout?.duration ?? options.timeout
    if case .size(let size)? = batches.batch { options.batchSize = size }
    options.usesDefaultPace = batches.batch != .all
    options.bake = bake?.duration
    options.maximumFailures = Int(batches.maxFailures ?? 0)
    options.expectedMachines = expect ?? 0
    options.deletesAnyway = deletesAnyway
    if batches.maxFailures != nil || noWait && timeout != nil,
      options.applying(file() ?? DeployFile()).batches == nil
    {
      throw ValidationError(
        batches.maxFailures != nil ? "--max-failures needs --batch" : "--timeout has no effect with --no-wait"
      )
    }
    if let limit = options.exceededLimit { throw ValidationError("--\(limit)") }
    return options
  }
}

/// A command that runs a `ReleaseDriver`, and prints its record.
protocol ReleaseCommand: AsyncParsableCommand {
  var target: ChannelReference { get }
  var server: ServerOptions { get }
  var repository: ChannelWriterOptions { get }
}

extension ReleaseCommand {
  func release(
    _ goal: ReleaseMachine.Goal, of source: ReleaseSource? = nil, _ options: ReleaseOptions,
    tunables: TunableOptions? = nil
  ) async throws {
    var connection = try await Connection.forVerb(server, or: repository.settings)
    connection.source = source.map { $0.path.hasPrefix("-") ? "./" + $0.path : $0.path }
    try connection.repository?.check(goal, on: target.keyspace, of: source, options)
    if connection.repository != nil { try tunables?.checkForRepository(hasTrace: source?.trace != nil) }
    tunables?.warnWithoutEffect()
    let output = ReleaseOutput(
      goal: goal, target: target, source: source, connection: connection, tunables: tunables)
    var source = source
    source?.secrets = connection.secrets + (connection.repository?.inputs ?? [])
    do {
      // The task prints, so that an interrupted command still says what it has changed.
      try await SignalHandler.ending { [source, target, connection] in
        if let repository = connection.repository {
          return try await repository.release(source, options, output: output)
        }
        try await connection.client().closing { client in
          let driver = ReleaseDriver(
            goal, on: target, source: source, options: options, client: client,
            observer: connection.observer(in: target.keyspace))
          try output.finish(await driver.run(afterCanaries: output.printCanaries))
        }
      }.get()
    } catch {
      throw connection.exit(after: error, in: target.keyspace)
    }
  }
}

extension ChannelRepository {
  fileprivate func release(_ source: ReleaseSource?, _ options: ReleaseOptions, output: ReleaseOutput)
    async throws
  {
    let target = output.target
    if options.message != nil, !output.goal.pushes {
      Output.complain("warning: a repository does not record the --message of a move")
    }
    let release = try release(of: target, rateMax: output.tunables?.rateMax)
    let channels = try RepositoryChannels(for: output.goal, release)
    let driver = ReleaseDriver(
      output.goal, on: target.channel, source: source, options: options, store: channels,
      observer: output.connection.observer(in: target.keyspace))
    let record = await driver.run()
    await channels.close()
    var output = output
    output.repositoryMembers = [
      ("repository", .string(try url(of: target.keyspace))), ("created", .bool(release.hasCreatedRepository)),
    ]
    try output.finish(record)
  }
}

extension ChannelReference {
  static var help: ArgumentHelp {
    ArgumentHelp("The keyspace, and a channel if not `stable`.", valueName: "name[:channel]")
  }

  static func parse(_ text: String) throws -> ChannelReference { try parse(text, defaultChannel: .stable) }

  static func parse(_ text: String, defaultChannel: VersionTag) throws -> ChannelReference {
    do { return try ChannelReference(text, defaultChannel: defaultChannel) } catch {
      throw ValidationError(error.description)
    }
  }
}
