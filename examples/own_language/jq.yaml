languages:
  jq: {file: main.jq, run: "jq -c -f {file}"}
