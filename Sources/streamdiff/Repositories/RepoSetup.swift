import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Repo {
  struct Init: RepoSubcommand {
    static let configuration = Repo.command(
      "init",
      "Create an empty repository.",
      """
      The keys given here sign and encrypt the repository; `repo keygen` makes them, and only the signing key can be replaced. An existing repository is \
      never overwritten. The bucket must exist.

      Writers exclude each other with conditional writes. Storage that ignores them is refused without --single-writer.
      """,
      examples: "init ./backups", "init s3://backups/prod --sign-key sign.key --encrypt-key data.key")

    @OptionGroup var repository: RepositoryOptions
    @OptionGroup var writers: SingleWriterOption
    @OptionGroup var output: JSONOption

    func execute() async throws {
      let catalog = try await repository.openToWrite().create(isSingleWriter: writers.singleWriter)
      if output.json { return Output.print(JSON.object(catalog.jsonMembers).text) }
      guard let path = catalog.repository.store.address.absolutePath else {
        return Output.print("created \(catalog.headline)")
      }
      Output.print("created a repository in directory \(path): \(catalog.protection)")
    }
  }

  struct Keygen: RepoSubcommand {
    static let configuration = Repo.command(
      "keygen",
      "Make a key that signs or encrypts a repository.",
      """
      FILE is the private key for --sign-key, and FILE.pub the public key that readers give to --trust. With --encryption, \
      FILE is the secret for --encrypt-key, which writers and readers need. No file is ever overwritten.
      """,
      examples: "keygen sign.key", "keygen data.key --encryption")

    @Argument(help: "Where to write the key, with mode 0600.") var file: String
    @Flag(help: "Make an encryption key instead of a signing key.") var encryption = false
    @OptionGroup var output: JSONOption

    func validate() throws {
      guard !file.isEmpty, file != "-" else {
        throw ValidationError("name a file: private keys are never printed")
      }
    }

    func execute() async throws {
      guard encryption else { return try makeSigningKey() }
      try EncryptionKey.generate().write(to: file)
      if output.json { return Output.print(JSON.object([("key_file", .string(file))]).text) }
      Output.print(
        "wrote \(PathText.display(file)) for --encrypt-key\nkeep a copy elsewhere: without it the repository cannot be read"
      )
    }

    private func makeSigningKey() throws {
      let (key, publicFile) = (SigningKey.generate(), file + ".pub")
      try key.write(to: file)
      do { try key.verifyingKey.write(to: publicFile) } catch {
        unlink(file)
        throw error
      }
      guard output.json else {
        return Output.print(
          "wrote \(PathText.display(file)) for --sign-key, and \(PathText.display(publicFile)) for --trust\n"
            + "public key \(key.verifyingKey)")
      }
      Output.print(
        JSON.object([
          ("key_file", .string(file)), ("public_key_file", .string(publicFile)),
          ("public_key", .string(key.verifyingKey.description)),
        ]).text)
    }
  }

  struct Rebuild: RepoSubcommand {
    static let configuration = Repo.command(
      "rebuild",
      "Replace a lost or damaged head, from the manifests.",
      """
      Stop all writers first. The new head lists each version whose manifest passes the check of the given keys and whose \
      objects exist. That may include pruned versions, and a last one whose writer was stopped just before it published. \
      Tags are lost with the head, and the command prints the last ones that it knows. Until you set them again, machines wait \
      and prunes keep all these versions. Nothing is deleted, and an intact head is never replaced. If versions are left out, the exit code is 2.
      """,
      examples: "rebuild s3://backups/prod --sign-key sign.key --dry-run")

    @OptionGroup var repository: RepositoryOptions
    @OptionGroup var writers: SingleWriterOption
    @Flag(help: "Only report which versions the head would list.") var dryRun = false
    @OptionGroup var output: JSONOption

    func execute() async throws {
      let rebuild = try await HeadRebuild(
        of: repository.openToWrite(), isSingleWriter: writers.singleWriter, now: UInt64(time(nil)))
      if !dryRun { try await rebuild.write() }
      let numbers = rebuild.head.versions.map(\.number)
      for reason in rebuild.omissions { Output.complain("left out \(reason)") }
      if output.json {
        Output.print(
          JSON.object([
            ("dry_run", .bool(dryRun)), ("versions", .array(numbers.map { .number($0) })),
            ("left_out", .array(rebuild.omissions.map { .string($0) })),
            ("lost_tags", .array(rebuild.ledger.lostTags.map { .object($0.jsonMembers) })),
          ]).text)
      } else {
        Output.print(
          "\(dryRun ? "would write" : "wrote") a head with \(Repo.count(numbers.count, "version")) (\(Repo.ranges(of: numbers)))"
        )
        if !dryRun { Output.print(advice(after: rebuild).joined(separator: "\n")) }
      }
      if !rebuild.omissions.isEmpty { throw Exit.partial }
    }

    private func advice(after rebuild: HeadRebuild) -> [String] {
      let check =
        "check them with `streamdiff repo verify`. Prunes keep them until you set the tags again, or give --forget"
      guard !rebuild.ledger.lostTags.isEmpty else { return [check] }
      let keys = RepositorySettings(
        signKey: repository.keys.signKey, encryptKey: repository.keys.reading.encryptKey)
      let commands: [String] = rebuild.ledger.lostTags.map { tag in
        let words = ["streamdiff", "repo", "tag", repository.url, "v\(tag.version)", "\(tag.name)"]
        return "  " + shellCommandLine(words + keys.flags.flatMap { [$0.name, $0.value] })
      }
      return [check, "these are the last known tags, which are out of date if the storage was restored:"]
        + commands
    }
  }

  struct SingleWriterOption: ParsableArguments {
    @Flag(
      help: "Promise that no two writers or prunes ever run at once, for storage without conditional writes.")
    var singleWriter = false
  }
}
