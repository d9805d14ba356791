# shellcheck shell=bash disable=SC2154
# Finds the stages that a change affects, for `tests/run --changed`.

# The stages of a change that is older than this many commits take turns.
readonly RECENT_COMMITS=10

# commits_since_change PATH... prints how many commits of $range follow the last one that has
# changed a path: 0 also for a change that is not committed, and nothing without a change.
commits_since_change() {
  local last
  if [[ $range == *HEAD ]] && [ -n "$(git status --porcelain -- "$@")" ]; then
    echo 0
    return
  fi
  last=$(git rev-list --first-parent --max-count=1 "$range" -- "$@")
  [ -z "$last" ] || git rev-list --first-parent --count "$last..${range#*..}"
}

# rotated LINE... prints the lines, from one that $rotation picks.
rotated() {
  local items=("$@") index
  for index in "${!items[@]}"; do echo "${items[(index + rotation) % $#]}"; done
}

# affected_stages [BASE[..COMMIT]] prints a line for each stage with its name and the reason.
#
# The stages whose own folders have changed come first, because they are the most likely to fail.
# The recent changes lead, so that a failure names its commit. The older ones rotate, and so do the
# stages that only a change of the core affects, which come last.
affected_stages() {
  local range=${1:-HEAD~$DEFAULT_BASE_COMMITS..HEAD} name age line folders
  local recent=() older=() by_core=()
  [[ $range == *..* ]] || range+=..
  [[ $range != *.. ]] || range+=HEAD
  if ! git rev-list --max-count=1 "$range" -- &>/dev/null; then
    [ -z "$1" ] ||
      refuse "Git knows no commit '$1'; a shallow clone needs \`git fetch --unshallow\`"
    # In a shorter history, such as that of a shallow clone, all commits count.
    range=HEAD
  elif [[ $range != *HEAD && -z $(git rev-list --max-count=1 "$range" --) ]]; then
    refuse "'$1' has no commit: write the older commit first"
  fi
  for name in "${stages[@]}"; do
    [[ ${set_of[$name]} == [0-9]* ]] || continue
    read -ra folders <<<"${folders_of[$name]-}"
    [ ${#folders[@]} -gt 0 ] || refuse "the stage '$name' needs a \`folders\` line in stages.sh"
    age=$(commits_since_change "${folders[@]}")
    line="$name (its folders; commits since the change: $age)"
    if [ -z "$age" ]; then
      by_core+=("$name (the core)")
    elif [ "$age" -le "$RECENT_COMMITS" ]; then
      recent+=("$age ${set_of[$name]} $line")
    else
      older+=("$line")
    fi
  done
  [ ${#recent[@]} -eq 0 ] ||
    printf '%s\n' "${recent[@]}" | sort -k1,1n -k2,2n -k3 | cut -d ' ' -f 3-
  rotated "${older[@]}"
  [ -z "$(commits_since_change "${CORE_FOLDERS[@]}")" ] || rotated "${by_core[@]}"
}
