import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// What `verify --group` prints.
struct GroupRoots {
  let found: GroupComparison

  private enum Finding: String {
    case equal, differs, unknown
  }

  private func finding(_ member: GroupComparison.Member) -> Finding {
    guard let root = member.root, let agreed = found.root else { return .unknown }
    return root == agreed ? .equal : .differs
  }

  /// `nil` if all members are equal.
  var failure: ExitCode? {
    let findings = found.members.map(finding)
    if found.isDisputed || findings.contains(.differs) { return Exit.verification }
    return findings.contains(.unknown) ? Exit.unreachable : nil
  }

  var json: JSON {
    .object([
      ("equal", .bool(failure == nil)), ("index", .number(found.index)),
      ("root", .optional(found.root?.description)),
      (
        "members",
        .array(
          found.members.map { member in
            .object([
              ("node_id", .number(member.nodeID)), ("address", .string(member.address)),
              ("state", .string(member.state)),
              ("root", .optional(member.root?.description)),
              ("finding", .string(finding(member).rawValue)),
            ])
          })
      ),
    ])
  }

  var lines: [String] {
    let head =
      found.root.map { "at entry \(found.index) the group agrees on root \($0)" }
      ?? (found.isDisputed
        ? "at entry \(found.index) no majority of voters is equal: nobody can be repaired from anybody"
        : "at entry \(found.index) no majority of voters has told its root")
    return [head]
      + found.members.map { member in
        let root = member.root.map { ", root \($0)" } ?? ""
        return
          "member \(member.nodeID)   \(member.address), \(member.state): \(finding(member).rawValue)\(root)"
      }
  }
}
