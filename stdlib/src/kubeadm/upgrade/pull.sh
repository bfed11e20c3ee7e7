# shellcheck shell=sh
# sh -c THIS kup-pull IMAGE...: pulls the images one after another, and stops at the first failure.
# kup shows the last line of the output as the progress.
for image; do echo "pulling $image"; crictl pull "$image" || exit; done
