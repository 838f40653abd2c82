import Glibc
import StreamDiffSync

let token = try ClientToken(file: "pipeline.token")
do {
  let result = try await StreamDiffClient.withClient(token: token) { client in
    let stable = client.channel(.stable, of: KeyspaceName("site")!)
    var options = ReleaseOptions()
    options.batchSize = .machines(1)
    if CommandLine.arguments.contains("rollback") { return try await stable.rollback(options: options) }
    options.bake = .seconds(2)
    return try await stable.publish(ReleaseSource("public"), options: options)
  }
  print("\(result.runningMachines) machines run v\(result.version)")
} catch {
  print(error)
  exit(1)
}
