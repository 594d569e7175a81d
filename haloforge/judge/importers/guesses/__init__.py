"""Finds out what the fields of a row mean, if it is of no known data set or has been translated from one."""
