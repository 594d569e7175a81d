"""Finds what a user names (a file, a pattern, a folder, a data set on the hub), and reads its rows."""
