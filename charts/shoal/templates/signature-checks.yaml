{{- /* Wrong values of signatures. Peers do not start with a wrong policy, so Helm refuses as much as it can see. */ -}}
{{- $signatures := .Values.signatures | default dict }}
{{- $ruleOf := dict }}{{/* by pattern */}}
{{- range $i, $rule := $signatures.rules }}
{{- $name := printf "signatures.rules[%d]" $i }}
{{- if not .namespaces }}
{{- fail (printf "\n\n%s has no namespaces. Give names, prefixes such as \"team-*\", or \"*\"." $name) }}
{{- end }}
{{- range .namespaces }}
{{- if hasKey $ruleOf . }}
{{- fail (printf "\n\n%s and %s both have %q. Only one rule applies to a namespace: list all its signers there." (get $ruleOf .) $name .) }}
{{- end }}
{{- $_ := set $ruleOf . $name }}
{{- end }}
{{- if not (or .keys .identities) }}
{{- fail (printf "\n\n%s names no signer. Give it keys or identities." $name) }}
{{- end }}
{{- range $k, $key := .keys }}
{{- if contains "PRIVATE KEY" $key }}
{{- fail (printf "\n\n%s.keys[%d] contains a private key, which others in the cluster could read. Give the text of cosign.pub." $name $k) }}
{{- end }}
{{- if not (regexMatch `^-----BEGIN PUBLIC KEY-----\r?\n([A-Za-z0-9+/=]+\r?\n)+-----END PUBLIC KEY-----\s*$` $key) }}
{{- fail (printf "\n\n%s.keys[%d] is not one public key in PEM. Give the text of cosign.pub with its line breaks: --set-file '%s.keys[%d]=cosign.pub'." $name $k $name $k) }}
{{- end }}
{{- end }}
{{- range $k, $identity := .identities }}
{{- if or (not .issuer) (eq (empty .subject) (empty .subjectPattern)) }}
{{- fail (printf "\n\n%s.identities[%d] needs an issuer, and either subject or subjectPattern." $name $k) }}
{{- end }}
{{- /* The empty alternative matches, unless the expression does not compile. */}}
{{- if not (regexMatch (print "|" (.subjectPattern | default "")) "") }}
{{- fail (printf "\n\n%s.identities[%d].subjectPattern is not a regular expression. Use one such as '.*@example\\.com'." $name $k) }}
{{- end }}
{{- if not $signatures.trustedRoot }}
{{- fail (printf "\n\n%s has identities, but signatures.trustedRoot is not set. Use --set-file signatures.trustedRoot=trusted_root.json." $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- with $signatures.trustedRoot }}
{{- $root := fromJson . }}
{{- if not (and $root.mediaType $root.certificateAuthorities (or $root.tlogs $root.timestampAuthorities)) }}
{{- fail "\n\nsignatures.trustedRoot is not the text of a trusted root with a certificate authority, and a log or timestamp authority. Use --set-file signatures.trustedRoot=trusted_root.json." }}
{{- end }}
{{- end }}
{{- /* All annotations of a Pod together can have 256 KiB. */}}
{{- if gt (len (include "shoal.signaturePolicy" .)) 131072 }}
{{- fail "\n\nsignatures.rules and signatures.trustedRoot are longer than 128 KiB. Let namespaces with the same signers share a rule." }}
{{- end }}

{{- if $signatures.rules }}
{{- range $component := list "peer" "controller" }}
{{- range (get $.Values $component | default dict).extraArgs }}
{{- if hasPrefix "--signature-policy" . }}
{{- fail (printf "\n\n%s.extraArgs has --signature-policy, which would replace signatures.rules. Remove the argument." $component) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- with $signatures.signing }}
{{- if and (or .namespaces .sources) (not .keySecret) }}
{{- fail "\n\nsignatures.signing has namespaces or sources, but no keySecret. Name a Secret of this namespace with cosign.key, or remove them." }}
{{- end }}
{{- if and .keySecret (not (include "shoal.runsHub" $)) }}
{{- fail "\n\nsignatures.signing is set, but hub.enabled is false. Only the hub signs: remove the value here, and keep the private key out of this cluster." }}
{{- end }}
{{- if and .keySecret (not (and .namespaces .sources)) }}
{{- fail "\n\nsignatures.signing needs both namespaces and sources. Without them, everybody who may create a ModelDistribution would get anything signed." }}
{{- end }}
{{- /* As sourcePattern in controller/hub. The controller does not start with another source. */}}
{{- $onHub := `(hf|modelscope)://[^\s*/@]+(/[^\s@]+)?(@(\*|[^\s*]+))?` }}
{{- $stored := `((oss|s3|gs|oci)://[^\s*/@]+|https://[a-z0-9]+\.blob\.core\.windows\.net)(/\S*)?` }}
{{- range $i, $source := .sources }}
{{- if not (regexMatch (printf `^(upload|(%s|%s)( endpoint=[^\s*@]+)?)$` $onHub $stored) $source) }}
{{- fail (printf "\n\nsignatures.signing.sources[%d] is wrong. Give upload, or a pattern such as oss://BUCKET/PREFIX/* or hf://OWNER/*, optionally with endpoint=URL. Bucket, host, owner and parts of a revision cannot be *." $i) }}
{{- end }}
{{- end }}
{{- end }}
