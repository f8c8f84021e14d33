from rest_framework import serializers


class BaseSerializer(serializers.Serializer):
    pass
