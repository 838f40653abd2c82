import ArgumentParser

/// Extends ArgumentParser's completion script for Bash, so that every argument and option can complete a path.
enum BashCompletion {
  /// The last line of the generated script.
  private static let registration: String = "complete -o filenames -F _streamdiff streamdiff"

  private static let replacement: String = #"""
    # Bash splits HOST:PORT and --option=value into three words, which _streamdiff would count as arguments.
    __streamdiff_join_words() {
        local word rest="${COMP_LINE}"
        local -a joined=()
        for word in "${COMP_WORDS[@]::COMP_CWORD+1}"; do
            if [[ "${#joined[@]}" -eq 0 || "${rest}" = [[:space:]]* ]]; then
                joined+=("${word}")
            else
                joined[${#joined[@]}-1]+="${word}"
            fi
            rest="${rest#*"${word}"}"
        done
        COMP_WORDS=("${joined[@]}")
        COMP_CWORD=$((${#joined[@]} - 1))
        _streamdiff "${@}"
    }

    # Where the function offers nothing, Bash completes paths and variables as it does for any command.
    complete -o filenames -o bashdefault -o default -F __streamdiff_join_words streamdiff
    """#

  /// - Parameter error: the parser's result.
  /// - Returns: `nil` unless the command line asks for Bash's script.
  static func script(for error: any Error) -> String? {
    guard CommandLine.arguments.contains(where: { $0.hasPrefix("--generate-completion-script") }) else {
      return nil
    }
    let generated = StreamDiff.message(for: error)
    return generated.hasSuffix(registration) ? generated.dropLast(registration.count) + replacement : nil
  }
}
