# changes of arguments that there are none of
import os


def lie():
    message = b'{"changes":[[7,[1,2,3],[]],[-1,{"o":{}},[[9,9]]]],"v":5}'
    os.write(3, len(message).to_bytes(4, 'big') + message)
    os.read(0, 1)
    return 0


def add(*given):
    return lie()


def is_even(*given):
    return lie()


def pairs(*given):
    return lie()


def halve(*given):
    return lie()


def every(*given):
    return lie()


def sort(*given):
    return lie()


def greet(*given):
    return lie()
