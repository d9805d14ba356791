# shellcheck shell=bash disable=SC2154
# Finds the stages that a change affects, for `tests/run --changed`.

# commits_since_change PATH... prints how many commits of $range follow the last one that has
# changed a path: 0 also for a change that is not committed, and nothing without a change.
commits_since_change() {
  local last
  if [[ $range == *HEAD ]] && [ -n "$(git status --porcelain -- "$@")" ]; then
    echo 0
    return
  fi
  last=$(git rev-list --max-count=1 "$range" -- "$@")
  [ -z "$last" ] || git rev-list --count "$last..${range#*..}"
}

# affected_stages [BASE[..COMMIT]] prints a line for each stage with its name and the reason.
#
# The stages whose own folders have changed come first, because they are the most likely to fail.
# Among them the latest change leads, so that a failure names its commit. The stages that only a
# change of the core affects follow, in an order that $rotation shifts.
affected_stages() {
  local range=${1:-HEAD~$DEFAULT_BASE_COMMITS..HEAD} name age index folders own=() by_core=()
  [[ $range == *..* ]] || range+=..
  [[ $range != *.. ]] || range+=HEAD
  if ! git rev-list --max-count=1 "$range" -- &>/dev/null; then
    [ -z "$1" ] || return 1
    # In a shorter history, such as that of a shallow clone, all commits count.
    range=HEAD
  fi
  for name in "${stages[@]}"; do
    [[ ${set_of[$name]} == [0-9]* ]] || continue
    read -ra folders <<<"${folders_of[$name]}"
    age=$(commits_since_change "${folders[@]}")
    if [ -n "$age" ]; then
      own+=("$age ${set_of[$name]} $name")
    else
      by_core+=("$name")
    fi
  done
  [ ${#own[@]} -eq 0 ] || printf '%s\n' "${own[@]}" | sort -k1,1n -k2,2n -k3 |
    awk '{ print $3, "(its folders; commits since the change: " $1 ")" }'
  [ -n "$(commits_since_change "${CORE_FOLDERS[@]}")" ] || return 0
  for index in "${!by_core[@]}"; do
    echo "${by_core[(index + rotation) % ${#by_core[@]}]} (the core)"
  done
}
