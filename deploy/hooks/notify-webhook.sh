#!/bin/sh
# A notification program that posts each event to a webhook. It needs curl. See docs/reference/notifications.md.
#
#   NOTIFY_URL  the webhook's URL
set -euf

: "${NOTIFY_URL:?set it to the URL of the webhook}"

# The URL usually contains a token, so it is kept out of the process list. All three attempts fit into the 20 s that
# raft-dm allows.
exec curl --disable --config /dev/fd/3 --fail --silent --show-error --max-time 5 --retry 2 --retry-connrefused \
    --globoff --header 'Content-Type: application/json' --data-binary @- 3<<END
url = $NOTIFY_URL
END
