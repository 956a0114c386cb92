"""RESP: the parser and the encoder."""
