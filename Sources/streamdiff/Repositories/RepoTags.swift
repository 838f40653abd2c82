import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Repo {
  struct Tag: RepoSubcommand {
    static let configuration = Repo.command(
      "tag",
      "Name a version, or move a tag to it.",
      """
      Machines that follow the tag deploy the version. Withdrawn content exits with 5. A prune keeps a tagged version, and the one that the \
      tag named before.
      """,
      examples: "tag s3://www/site v12 stable --move --if-version v11 --sign-key sign.key")

    @OptionGroup var repository: RepositoryOptions
    @Argument(help: "A version, such as v12, a tag, or a time.", transform: RepositoryHead.Selector.parse)
    var target: RepositoryHead.Selector
    @Argument(help: "The tag.", transform: VersionTag.parse) var name: VersionTag
    @Flag(help: "Take the tag from the version that has it, in one step.") var move = false
    @OptionGroup var condition: TagConditionOption
    @OptionGroup var withdrawn: WithdrawnOption
    @OptionGroup var output: JSONOption

    func validate() throws {
      if !move, condition.ifVersion != nil { throw ValidationError("--if-version needs --move") }
    }

    func execute() async throws {
      let request = try RepositoryHead.Tagging(name, moves: move, if: condition.value)
      let tags = RepositoryTags(of: try repository.openToWrite()) { Output.complain($0) }
      let (tag, hasChanged) = try await tags.tag(target, request, allowing: withdrawn.allowed)
      if output.json {
        return Output.print(JSON.object(tag.jsonMembers + [("moved", .bool(hasChanged))]).text)
      }
      guard hasChanged else { return Output.print("tag \(name) names v\(tag.version) already") }
      Output.print(
        tag.previous.map { "moved tag \(name) from v\($0) to v\(tag.version)" }
          ?? "tagged v\(tag.version) as \(name)")
    }
  }

  struct Untag: RepoSubcommand {
    static let configuration = Repo.command(
      "untag", "Remove a tag.",
      "Its versions stay until a prune removes them. Machines that deploy the tag keep their trees, and wait. Without "
        + "`stable`, a pull must name a version or a tag, so its removal needs --yes.",
      examples: "untag s3://www/site canary --sign-key sign.key")

    @OptionGroup var repository: RepositoryOptions
    @Argument(help: "The tag.", transform: VersionTag.parse) var name: VersionTag
    @OptionGroup var consent: RemovalConsent
    @OptionGroup var output: JSONOption

    func execute() async throws {
      let tags = RepositoryTags(of: try repository.openToWrite()) { Output.complain($0) }
      let tag: RepositoryHead.Tag = try await tags.untag(name) { tag in
        guard name == .stable else { return }
        try consent.require(
          to: "remove the channel stable",
          consequence:
            "the machines that follow stable would stay on v\(tag.version), and pulls that name no version would refuse"
        )
      }
      Output.print(
        output.json ? JSON.object(tag.jsonMembers).text : "removed the tag \(name) from v\(tag.version)")
    }
  }
}

extension RepositoryHead.Tag {
  var jsonMembers: [(String, JSON)] {
    [
      ("tag", .string("\(name)")), ("version", .number(version)),
      ("previous", .optional(previous)),
    ]
  }

  var text: String { "tag \(name): v\(version)" + (previous.map { ", previously v\($0)" } ?? "") }
}

extension VersionTag {
  static func parse(_ text: String) throws -> VersionTag {
    guard let tag = VersionTag(text) else { throw ValidationError(VersionTag.fault(of: text)) }
    return tag
  }
}
