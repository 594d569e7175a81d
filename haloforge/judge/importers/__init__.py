"""Turns foreign files into rows, and foreign rows into haloforge's own. Every guess at what a user meant is here."""
