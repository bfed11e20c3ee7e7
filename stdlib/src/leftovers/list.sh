# shellcheck shell=sh
# sh -c THIS kup-list FOLDER...: lists the files of each folder, and ends each list with the line `/`.
for folder; do ls -A "$folder"; echo /; done
