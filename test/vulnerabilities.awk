# Prints the report of govulncheck, and fails unless it is complete and has only accepted findings. govulncheck itself
# cannot accept one, and counts much code as called that is only linked.
BEGIN {
	accepted["GO-2026-5932"] = "Rekor's client links OpenPGP, but Shoal takes no PGP keys or signatures"
	accepted["GO-2026-6163"] = "STUN is for WebTorrent, which the swarm turns off"
	accepted["GO-2026-6165"] = "DTLS is for WebTorrent, which the swarm turns off"
	accepted["GO-2026-6505"] = "the registry's library links exporters of traces, but Shoal starts none"
}

{ print }

/^Vulnerability #/ {
	if ($3 in accepted)
		print "    Accepted: " accepted[$3]
	else
		open = open " " $3
}

/^(Your code is affected|No vulnerabilities found)/ { complete = 1 }

END {
	if (!complete) {
		print "govulncheck has not finished its report"
		exit 1
	}
	if (open != "") {
		print "Update Go or the module, or give a reason in test/vulnerabilities.awk:" open
		exit 1
	}
}
