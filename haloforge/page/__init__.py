"""The web page about runs: live (`haloforge ui`) or as a file (`haloforge report`). It only reads run folders."""
